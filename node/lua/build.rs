//! Compiles the vendored Lua; `vendor/README.md` lists how it differs from the release.

use std::{fs, io};

const SOURCES: &str = "vendor/lua-5.1.5";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={SOURCES}");
    let mut files = Vec::new();
    for entry in fs::read_dir(SOURCES)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "c") {
            files.push(path);
        }
    }
    // Directory order varies between hosts; sort for reproducible builds.
    files.sort();
    let mut build = cc::Build::new();
    if cfg!(debug_assertions) {
        build.define("LUA_USE_APICHECK", None);
    }
    build
        .define("LUA_USE_POSIX", None)
        .flag("-fwrapv")
        .warnings(false)
        .files(files)
        .compile("lua");
    Ok(())
}
