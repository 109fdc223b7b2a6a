//! Finds the Almandine binary.
//!
//! Cargo builds it for the suites, which belong to its package. It does not do so for a tool or a benchmark, so those
//! run `cargo build` themselves, with their own profile and target directory.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// Environment variables with the path of the binary. The first overrides the second, which Cargo sets.
const BINARY_VARIABLES: [&str; 2] = ["ALMANDINE_BIN", "CARGO_BIN_EXE_almandine"];

/// Returns the path of the binary.
///
/// # Panics
/// If it has to be built, and the build fails.
pub fn almandine() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        let named = BINARY_VARIABLES.into_iter().find_map(std::env::var_os);
        named.map_or_else(build, PathBuf::from)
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
    if cfg!(test) {
        panic!("a test that starts the server belongs in `tests/suites`");
    }
    let profile_dir = profile_dir();
    let target_dir = profile_dir
        .parent()
        .expect("target/<profile> has a parent: target");
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command
        .args([
            "build",
            "--package",
            "almandine",
            "--profile",
            profile_name(&profile_dir),
        ])
        .arg("--target-dir")
        .arg(target_dir)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .stdin(Stdio::null());
    let status = command
        .status()
        .unwrap_or_else(|error| panic!("cannot run cargo to build the node: {error}"));
    assert!(status.success(), "the node does not build: {status}");
    profile_dir.join("almandine")
}

/// Returns `target/<profile>`, which contains this executable directly or in `build/<package>/<hash>/out`.
fn profile_dir() -> PathBuf {
    let program = std::env::current_exe().expect("the path of the running program is known");
    let dir = program.parent().expect("a program is in a directory");
    let levels = if dir.ends_with("out") { 4 } else { 0 };
    let profile_dir = dir.ancestors().nth(levels);
    profile_dir
        .expect("`out` is in a target directory")
        .to_owned()
}

fn profile_name(profile_dir: &Path) -> &str {
    match profile_dir.file_name().and_then(|name| name.to_str()) {
        None | Some("debug") => "dev",
        Some(profile) => profile,
    }
}
