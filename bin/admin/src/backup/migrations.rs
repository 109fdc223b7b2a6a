//! Reads the backups of releases up to 0.4.0. Their manifests have no origin, sample or positions, and the nodes of
//! those releases did not name their directories.

use anyhow::Result;

use super::origin::Kinship;
use super::scan::read_position;
use super::{Manifest, ShardFile};
use crate::store::Location;

/// Completes a manifest without an origin. It identifies nothing, but the headers of its snapshots do.
pub(super) fn complete(manifest: &mut Manifest, dir: &Location) -> Result<()> {
    if manifest.origin.is_known() {
        return Ok(());
    }
    manifest.origin.time = manifest.started();
    for file in &mut manifest.files {
        let path = dir.join(&file.name);
        // The caller reports a file that is missing or truncated.
        if path.size()? == Some(file.bytes) {
            file.position = read_position(&path, file.bytes)?;
        }
    }
    Ok(())
}

/// Guesses from the addresses and the data how two backups are related, if they lack the IDs that would prove it.
/// `retains_keys` returns whether `later` still has most keys of `earlier`.
pub(super) fn guess_kinship(
    earlier: &Manifest,
    later: &Manifest,
    retains_keys: impl FnOnce() -> bool,
) -> Kinship {
    let (then, now) = (&earlier.origin, &later.origin);
    if then.has_home() && now.has_home() {
        return Kinship::Unknown;
    }
    let are_known = then.is_known() && now.is_known();
    let continues = |file: &ShardFile, next: &ShardFile| {
        file.source == next.source && file.bytes_missing_from(next) == Some(0)
    };
    if !are_known && earlier.any_files(later, continues) {
        return Kinship::Same;
    }
    let has_restarted = earlier.any_files(later, |file, next| file.source == next.source)
        && (!are_known || now.has_started_since(then));
    let shares_history =
        earlier.any_files(later, |file, next| file.bytes_missing_from(next).is_some());
    let may_lack_history = !now.is_known() || now.drops_history() || then.drops_history();
    match has_restarted && (shares_history || (may_lack_history && retains_keys())) {
        true => Kinship::Related,
        false => Kinship::Unknown,
    }
}
