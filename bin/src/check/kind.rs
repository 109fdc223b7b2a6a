//! Recognizes the type of a path that is given to `almandine check`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use almandine_storage::formats::rdb;

/// Bytes that are read to recognize a file without a known extension.
const SAMPLE_BYTES: u64 = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Kind {
    Config,
    Acl,
    Rdb,
    Aof,
    #[value(skip)]
    Manifest,
    #[value(skip)]
    ClusterState,
    #[value(skip)]
    Directory,
}

impl Kind {
    pub(super) fn detect(path: &Path) -> io::Result<Kind> {
        if path.is_dir() {
            let is_store = path.extension() == Some("db".as_ref()) && path.join("db").exists();
            return Ok(if is_store {
                Kind::ClusterState
            } else {
                Kind::Directory
            });
        }
        Ok(
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("rdb") => Kind::Rdb,
                Some("aof") => Kind::Aof,
                Some("manifest") => Kind::Manifest,
                Some("acl") => Kind::Acl,
                _ if path.ends_with("nodes.conf") => Kind::ClusterState,
                Some("conf") => Kind::Config,
                // A pipe can be read only once.
                _ if !path.is_file() => Kind::Config,
                _ => {
                    let mut sample = Vec::new();
                    File::open(path)?
                        .take(SAMPLE_BYTES)
                        .read_to_end(&mut sample)?;
                    Kind::from_contents(&sample)
                }
            },
        )
    }

    fn from_contents(sample: &[u8]) -> Kind {
        if rdb::has_magic(sample) {
            return Kind::Rdb;
        }
        let text = String::from_utf8_lossy(sample);
        let keywords = text
            .lines()
            .filter_map(|line| line.split_whitespace().next());
        let mut keywords = keywords.filter(|word| !word.starts_with('#'));
        let is_account = |word: &str| matches!(word, "user" | "role");
        match keywords.next() {
            Some(word) if word.starts_with('*') => Kind::Aof,
            Some(word) if is_account(word) && keywords.all(is_account) => Kind::Acl,
            _ => Kind::Config,
        }
    }
}
