//! Builds the Almandine binary.
//!
//! Cargo sets `CARGO_BIN_EXE_almandine` only for tests of the `almandine` package, and testing this crate does not
//! build that binary. So the first test that needs it runs cargo, which has nothing to do after
//! `cargo test --workspace`. The build uses the profile and target directory of the running executable.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// Environment variable with the path of a prebuilt binary to use instead.
const BINARY_VARIABLE: &str = "ALMANDINE_BIN";

/// Returns the path of the binary, building it if it is missing or stale.
///
/// # Panics
/// If the build fails.
pub fn almandine() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match std::env::var_os(BINARY_VARIABLE) {
        Some(binary) => PathBuf::from(binary),
        None => build(),
    })
}

/// Returns the directory for test files. It is inside the target directory, so `cargo clean` removes leftovers of
/// killed tests.
pub fn scratch_dir() -> PathBuf {
    profile_dir().join("test-servers")
}

/// Where cargo puts an example of this package.
pub(super) fn example(name: &str) -> PathBuf {
    profile_dir().join("examples").join(name)
}

fn build() -> PathBuf {
    let profile_dir = profile_dir();
    let target_dir = profile_dir
        .parent()
        .expect("target/<profile> has a parent: target");
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command
        .args(build_args(&profile_dir))
        .args(["--quiet", "--target-dir"])
        .arg(target_dir)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .stdin(Stdio::null());
    let status = command
        .status()
        .unwrap_or_else(|error| panic!("cannot run cargo to build the node: {error}"));
    assert!(status.success(), "the node does not build: {status}");
    profile_dir.join("almandine")
}

/// Returns `target/<profile>`, which contains this executable directly or in `deps`.
fn profile_dir() -> PathBuf {
    let program = std::env::current_exe().expect("the path of the running program is known");
    let dir = program.parent().expect("a program is in a directory");
    match dir.file_name() {
        Some(name) if name == "deps" => dir.parent().expect("deps is in a directory").to_owned(),
        _ => dir.to_owned(),
    }
}

fn build_args(profile_dir: &Path) -> Vec<&str> {
    match profile_dir.file_name().and_then(|name| name.to_str()) {
        // Cargo builds the binary for this test, and with the features of the whole workspace's tests. Any other selection
        // would compile most crates a second time.
        None | Some("debug") => vec!["test", "--no-run", "--workspace", "--test", "command_line"],
        Some(profile) => vec!["build", "--package", "almandine", "--profile", profile],
    }
}
