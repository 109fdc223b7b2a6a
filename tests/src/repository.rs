//! Where the sources and the manual are.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the directory of the workspace.
pub fn root() -> PathBuf {
    let root = Path::new(crate::DIR).parent();
    root.expect("the workspace root").to_owned()
}

/// Returns the paths of the pages under `docs`, at any depth.
pub fn manual_pages() -> Vec<PathBuf> {
    let (mut folders, mut pages) = (vec![root().join("docs")], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder of the manual") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|it| it == "md") {
                pages.push(path);
            }
        }
    }
    pages.sort();
    pages
}
