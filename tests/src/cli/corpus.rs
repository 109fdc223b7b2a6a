//! `corpus`: writes seed inputs for the fuzzers.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use almandine_tests::corpus::TARGETS;
use clap::Args;

use super::Failure;

/// Writes valid seed inputs for the targets in tests/fuzz, in one subdirectory for each
#[derive(Args)]
pub(super) struct Corpus {
    directory: PathBuf,
}

pub(super) fn run(args: Corpus) -> Result<ExitCode, Failure> {
    for (target, inputs) in TARGETS {
        let dir = args.directory.join(target);
        let failed = |error| format!("{}: {error}", dir.display());
        fs::create_dir_all(&dir).map_err(failed)?;
        for (number, input) in inputs().iter().enumerate() {
            fs::write(dir.join(format!("valid-{number}")), input).map_err(failed)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
