//! The input of each step of a mirror.

use almandine_cluster::site::SiteStatus;
use almandine_cluster::site::foreign::Imports;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::Topology;

/// What the node sees at one moment. A *position* counts the bytes of the connection.
#[derive(Debug)]
pub struct Situation<'a> {
    pub topology: &'a Topology,
    pub status: &'a SiteStatus,
    pub now_ms: u64,
    pub timeout_ms: u64,
    /// The stream's offset, and the part of it that would survive a failure at this site.
    pub offset: u64,
    pub stored_offset: u64,
    /// Whether a replica is about to take over at `offset`.
    pub is_handing_over: bool,
    /// The position of the first byte that is not applied, and the bytes that have arrived from there on.
    pub consumed: u64,
    pub buffered: &'a [&'a [u8]],
}

impl Situation<'_> {
    pub(super) fn received(&self) -> u64 {
        let lengths = self.buffered.iter().map(|piece| piece.len() as u64);
        self.consumed + lengths.sum::<u64>()
    }

    pub(super) fn imports(&self) -> Option<Imports> {
        self.status.sample.as_deref()?.1.imports
    }

    /// Returns the counterpart's slots, if a poll has started after `since_ms`.
    pub(super) fn slots_after(&self, since_ms: u64) -> Option<&SlotSet> {
        let (at_ms, sample) = self.status.sample.as_deref()?;
        (*at_ms > since_ms).then_some(&sample.slots)
    }
}
