//! `corpus`: writes seed inputs for the fuzzers.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use almandine_tests::corpus::TARGETS;

use super::Failure;

pub(super) const HELP: &str = "\
corpus DIRECTORY
    Writes valid seed inputs for the targets in tests/fuzz, one subdirectory per target.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let [root] = args else {
        return Err(HELP.to_owned());
    };
    for (target, inputs) in TARGETS {
        let dir = Path::new(root).join(target);
        let failed = |error| format!("{}: {error}", dir.display());
        fs::create_dir_all(&dir).map_err(failed)?;
        for (number, input) in inputs().iter().enumerate() {
            fs::write(dir.join(format!("valid-{number}")), input).map_err(failed)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
