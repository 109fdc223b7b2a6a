//! Temporary directories of subcommands.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::{env, fs, process};

/// Creates an empty directory that only this user can read. The caller removes it.
pub(crate) fn create_temp_dir(subcommand: &str) -> Result<PathBuf, String> {
    let mut number = 0_u64;
    loop {
        let name = format!("almandine-{subcommand}-{}-{number}", process::id());
        let dir = env::temp_dir().join(name);
        match fs::create_dir(&dir) {
            Ok(()) => return Ok(dir),
            // An earlier process with the same PID has left it behind.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            Err(error) => {
                let dir = dir.display();
                return Err(format!(
                    "{dir}: {error}; set TMPDIR to a writable directory"
                ));
            }
        }
    }
}
