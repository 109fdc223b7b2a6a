//! Reads parts: into memory for a command, or in passing for a scan.

use std::ops::ControlFlow;
use std::task::Poll;

use super::{Contents, Location, Node, NodeDeque, Span, Spilled};
use crate::keyspace::tier::{
    Cold, PartError, PartReads, PartRecord, Reads, Unreadable, Waiting, Window,
};
use crate::types::list::End;

/// The parts that a command reads at once.
const LOAD_BATCH: usize = 128;
/// The same for a scan, which may end early.
const SCAN_BATCH: usize = 8;
/// The parts that are read ahead of a consumer.
const AHEAD: usize = 2;

fn step(at: usize, towards: End) -> Option<usize> {
    match towards {
        End::Left => at.checked_sub(1),
        End::Right => Some(at + 1),
    }
}

impl<N: Node> Spilled<N> {
    /// Returns the nodes of a part that has been loaded.
    pub(super) fn nodes(&self, at: usize) -> &[N] {
        let part = &self.parts[at];
        if part.loaded().is_none() {
            debug_assert!(false, "a command loads the parts that it uses");
            self.load(&[at], &mut PartReads::new(Waiting::BlocksForAnySize))
                .expect("the part is readable");
        }
        part.loaded().expect("the part is loaded")
    }

    fn location(&self, at: usize) -> Option<Cold> {
        self.parts.get(at)?.cold_record().map(PartRecord::location)
    }

    /// Returns the records of up to `count` consecutive cold parts.
    fn window(&self, first: usize, towards: End, count: usize) -> Vec<Cold> {
        let mut window = Window::default();
        let parts = std::iter::successors(Some(first), |at| step(*at, towards)).take(count);
        parts
            .map_while(|at| self.location(at))
            .take_while(|cold| window.admit(cold))
            .collect()
    }

    fn load(&self, parts: &[usize], request: &mut PartReads) -> Result<(), PartError> {
        let wanted = Vec::from_iter(
            parts
                .iter()
                .filter_map(|&at| Some((&self.parts[at], self.location(at)?))),
        );
        wanted
            .iter()
            .try_for_each(|(_, location)| request.charge(location))?;
        for batch in wanted.chunks(LOAD_BATCH) {
            let unread = batch
                .iter()
                .filter(|(part, location)| !part.ahead.borrow().has(location));
            request.fetch(unread.map(|(_, location)| location))?;
            for (part, location) in batch {
                let ahead = part.ahead.take();
                let reads = if request.reads.has(location) {
                    &request.reads
                } else {
                    &ahead
                };
                part.keep(part.decode(location, reads)?);
                self.list_as_resident(part);
            }
        }
        Ok(())
    }

    /// Starts reading the parts after `last` if a consumer seems to pass through them in order.
    fn read_ahead(&self, first: usize, last: usize, towards: End) {
        let previous = step(first, towards.opposite()).and_then(|at| self.parts.get(at));
        if previous.is_some_and(|part| part.loaded().is_none()) {
            return;
        }
        let following = std::iter::successors(step(last, towards), |at| step(*at, towards));
        for part in following.take(AHEAD).filter_map(|at| self.parts.get(at)) {
            if let Some(record) = part.cold_record()
                && part.ahead.borrow().is_empty()
            {
                record.read_ahead(&mut part.ahead.borrow_mut());
                self.list_as_resident(part);
            }
        }
    }

    /// Frees the oldest unchanged parts, until `kept` are left.
    pub(super) fn release_unchanged(&mut self, kept: usize) {
        let resident = self.resident.get_mut();
        let mut surplus = resident.len().saturating_sub(kept);
        resident.retain(|serial| {
            let Some(fewer) = surplus.checked_sub(1) else {
                return true;
            };
            surplus = fewer;
            let at = self.parts.partition_point(|part| part.serial < *serial);
            let has_changed = self.parts[at].record.is_none();
            if !has_changed {
                self.parts[at].release();
            }
            has_changed
        });
    }

    /// Loads a node for an encoder that passes through all of them, and frees those that it has passed.
    pub(super) fn load_next(
        &mut self,
        node: usize,
        reads: &mut Reads,
    ) -> Poll<Result<(), Unreadable>> {
        let Location::Part(at, _) = self.locate(node) else {
            return Poll::Ready(Ok(()));
        };
        let Some(location) = self.location(at) else {
            return Poll::Ready(Ok(()));
        };
        if !reads.has(&location) && reads.are_done() {
            reads.request(&self.window(at, End::Right, usize::MAX));
        }
        if !reads.has(&location) {
            return Poll::Pending;
        }
        self.release_unchanged(0);
        let part = &self.parts[at];
        part.keep(part.decode(&location, reads)?);
        self.list_as_resident(part);
        Poll::Ready(Ok(()))
    }
}

impl<N: Node> NodeDeque<N> {
    /// Brings spans into memory, where they stay at least until the command ends.
    pub(crate) fn load<'a>(
        &'a self,
        spans: impl Iterator<Item = Span<'a, N>>,
        towards: End,
        request: &mut PartReads,
    ) -> Result<(), PartError> {
        let Some(spilled) = &self.spilled else {
            return Ok(());
        };
        let mut parts = Vec::from_iter(spans.filter_map(|span| match span.contents {
            Contents::Node(_) => None,
            Contents::Cold(_, at) => Some(at),
        }));
        parts.sort_unstable();
        parts.dedup();
        if towards == End::Left {
            parts.reverse();
        }
        spilled.load(&parts, request)?;
        if let Some((&first, &last)) = parts.first().zip(parts.last()) {
            spilled.read_ahead(first, last, towards);
        }
        Ok(())
    }

    /// Visits the nodes from the span that includes `first` towards one end, without keeping any part in memory.
    pub(crate) fn scan(
        &self,
        first: usize,
        towards: End,
        request: &mut PartReads,
        mut visit: impl FnMut(&N) -> ControlFlow<()>,
    ) -> Result<(), PartError> {
        let mut window = Vec::new().into_iter();
        for span in self.spans(first, towards) {
            let flow = match span.contents {
                Contents::Node(node) => visit(node),
                Contents::Cold(part, at) => {
                    if window.len() == 0
                        && let Some(spilled) = &self.spilled
                    {
                        window = spilled.window(at, towards, SCAN_BATCH).into_iter();
                        request.fetch(window.as_slice().iter())?;
                    }
                    let location = window.next().expect("the window starts with this part");
                    let nodes = part.decode(&location, &request.reads)?;
                    match towards {
                        End::Left => nodes.iter().rev().try_for_each(&mut visit),
                        End::Right => nodes.iter().try_for_each(&mut visit),
                    }
                }
            };
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }
}
