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
    match std::env::var_os("CARGO_CFG_WINDOWS") {
        // There `long` has 32 bits, and MinGW's default `printf` writes three-digit exponents.
        Some(_) => build
            .define("LUA_USELONGLONG", None)
            .define("__USE_MINGW_ANSI_STDIO", "1"),
        None => build.define("LUA_USE_POSIX", None),
    };
    build
        .flag_if_supported("-fwrapv")
        .warnings(false)
        .files(files)
        .compile("lua");
    Ok(())
}
