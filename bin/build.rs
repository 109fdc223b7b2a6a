//! Embeds the commit, and compiles mimalloc with 8-byte size classes.
//!
//! By default mimalloc rounds small blocks up to 16 bytes, the alignment of C's largest types. Rust passes the alignment with
//! every allocation and keys need only 8, so a 40-byte key should take 40 bytes, not 48. `libmimalloc-sys` has no feature for
//! this, so its sources are compiled again here. This copy is linked whole, which leaves the crate's own archive unused.

use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    embed_commit();
    compile_mimalloc();
    reserve_stack();
}

/// Gives the main thread the 8 MiB that it has on other systems.
fn reserve_stack() {
    let flag = match std::env::var("TARGET").unwrap_or_default() {
        target if target.ends_with("windows-msvc") => "/STACK:8388608",
        target if target.contains("windows") => "-Wl,--stack,8388608",
        _ => return,
    };
    println!("cargo::rustc-link-arg-bins={flag}");
}

/// `SOURCE_COMMIT` names the commit where there is no repository, as in a container build.
fn embed_commit() {
    let git = |args: &[&str]| {
        let output = Command::new("git")
            .arg("--git-dir=../.git")
            .args(args)
            .output()
            .ok()?;
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    if let Some(log) =
        git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|it| Path::new(it).exists())
    {
        println!("cargo::rerun-if-changed={log}");
    }
    let commit = std::env::var("SOURCE_COMMIT")
        .ok()
        .filter(|it| !it.is_empty())
        .or_else(|| git(&["rev-parse", "HEAD"]));
    println!(
        "cargo::rustc-env=COMMIT={:0<8.8}",
        commit.unwrap_or_default()
    );
}

fn compile_mimalloc() {
    let include = std::env::var_os("DEP_MIMALLOC_INCLUDE_DIR")
        .expect("libmimalloc-sys exports its include directory");
    let include = PathBuf::from(include);
    cc::Build::new()
        .file(include.join("../src/static.c"))
        .include(&include)
        .define("MI_MAX_ALIGN_SIZE", "8")
        .define("MI_DEBUG", "0")
        .define("NDEBUG", None)
        .flag_if_supported("-ftls-model=initial-exec")
        .warnings(false)
        .link_lib_modifier("+whole-archive")
        .compile("mimalloc_align8");
}
