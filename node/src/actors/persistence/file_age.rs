//! Finds out how old the data on disk is.

use std::fs;
use std::path::Path;
use std::time::Duration;

use almandine_catalog::params::Params;

/// Returns the time since the AOF, or else the snapshot, was last written.
pub(in crate::actors) fn file_age(params: &Params) -> Option<Duration> {
    let dir = Path::new(&params.dir);
    let modified = match params.appendonly {
        true => {
            let files = fs::read_dir(dir.join(&params.appenddirname)).ok()?;
            let times = files.filter_map(|it| it.ok()?.metadata().ok()?.modified().ok());
            times.max()?
        }
        false => (fs::metadata(dir.join(&params.dbfilename)).ok()?.modified()).ok()?,
    };
    modified.elapsed().ok()
}
