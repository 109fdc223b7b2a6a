//! Keeps the policies and limits of a standalone node's databases across restarts. A member has them in the Raft log.
//!
//! The file `DBFILENAME.databases` exists once CONFIG SET has changed such a setting. It has one line for each of the
//! two parameters: the name, a space and the value. Like a cluster-wide setting, it overrides the configuration, also if
//! the node later joins a group.

use std::path::{Path, PathBuf};
use std::{fs, io};

use almandine_catalog::params::{DATABASE_LIMITS, DATABASE_POLICIES, Param, Params};
use almandine_storage::formats::disk::replace_file;
use tracing::warn;

pub(crate) const PARAMETERS: [&str; 2] = [DATABASE_POLICIES, DATABASE_LIMITS];

fn path(params: &Params) -> PathBuf {
    let snapshot = Path::new(&params.dir).join(&params.dbfilename);
    snapshot.with_added_extension("databases")
}

fn find(name: &str) -> Option<&'static Param> {
    let (param, _) = Params::find(name.as_bytes())?;
    PARAMETERS.contains(&param.name).then_some(param)
}

pub(crate) fn store(params: &Params) -> io::Result<()> {
    let mut text = Vec::new();
    for param in PARAMETERS.into_iter().filter_map(find) {
        text.extend([param.name.as_bytes(), b" ", &param.get(params), b"\n"].concat());
    }
    replace_file(&path(params), &[&text])
}

/// Applies the stored settings to `params`.
///
/// # Errors
/// Fails if the file cannot be read, because a node that ignored it could evict a protected database.
pub fn load(params: &mut Params) -> Result<(), String> {
    let path = path(params);
    let failed = |reason: &dyn std::fmt::Display| {
        let path = path.display();
        format!("Can't read the settings of the databases in {path}: {reason}")
    };
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        text => text.map_err(|error| failed(&error))?,
    };
    for line in text.lines() {
        let (name, value) = line.split_once(' ').unwrap_or((line, ""));
        let param = find(name).ok_or_else(|| failed(&"unknown parameter"))?;
        let configured = param.get(params);
        if !configured.is_empty() && configured != value.as_bytes() {
            warn!(name, value, file = %path.display(), "A stored setting overrides the configuration; change it with `almandine database set`");
        }
        let result = param.set(params, &[value.as_bytes()]);
        result.map_err(|error| failed(&error))?;
    }
    Ok(())
}
