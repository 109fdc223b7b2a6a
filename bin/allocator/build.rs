//! Compiles mimalloc with 8-byte size classes.
//!
//! By default mimalloc rounds small blocks up to 16 bytes, the alignment of C's largest types. Rust passes the alignment with
//! every allocation and keys need only 8, so a 40-byte key should take 40 bytes, not 48. `libmimalloc-sys` has no feature for
//! this, so its sources are compiled again here. This copy is linked whole, which leaves the crate's own archive unused.

use std::path::PathBuf;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=src/pages.c");
    let include = std::env::var_os("DEP_MIMALLOC_INCLUDE_DIR")
        .expect("libmimalloc-sys exports its include directory");
    let include = PathBuf::from(include);
    cc::Build::new()
        .file(include.join("../src/static.c"))
        .file("src/pages.c")
        .include(&include)
        .define("MI_MAX_ALIGN_SIZE", "8")
        // By default only whole huge pages go back to the OS, and compaction frees few of those.
        .define("MI_DEFAULT_ALLOW_THP", "1")
        // The server counts its memory itself, so allocations need not pay for sampling.
        .define("MI_STATS", "0")
        .define("MI_PROFILE", "0")
        .define("MI_DEBUG", "0")
        .define("NDEBUG", None)
        .define("MI_NO_CXX_NEW_HANDLER", "1")
        .flag_if_supported("-ftls-model=initial-exec")
        .warnings(false)
        .link_lib_modifier("+whole-archive")
        .compile("mimalloc_align8");
}
