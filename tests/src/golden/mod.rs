//! The archives in `data/golden/releases`, which hold what earlier releases have stored and sent.
//!
//! ```text
//!   expected.rs  the description of a capture
//!   resume.rs    starts nodes on a capture, and compares them with its description
//!   stored.rs    what a metadata store records, read without a node
//! ```
//!
//! `examples/capture_golden` writes an archive, and it never changes afterwards. It is named `VERSION.tar.zst`, or
//! `VERSION-COMMIT.tar.zst` if several builds share that version. `tar -xf` unpacks it:
//!
//! ```text
//!   /SCENARIO-killed/     a capture: the directories 0, 1, ... of the nodes after `kill -9`, and expected.txt
//!   /SCENARIO-stopped/    the same after SHUTDOWN
//!   /SCENARIO-compacted/  the same after `kill -9`, with the scenario's log entries compacted into a Raft snapshot
//!   /bus/*.msgpack        one body of each kind of bus message that the scenarios cause; optional before 0.10.0
//!   /bus/*.stream         the greeting and first frames of both directions of one connection
//! ```
//!
//! Lock files and the ballast are left out, and a file named `NAME.padded-to-LENGTH` is stored without its trailing zeros.
//!
//! The other files in `data/golden` never change either. A number in a name is the version of the format, or the
//! cluster version:
//!
//! ```text
//!   migration-4.hex               the migration messages, one per line
//!   *.msgpack, endpoint-11        the messages, records and log entries that a version has added
//!   capabilities-18.msgpack       a server's reply to a rehearsal; capabilities.msgpack is made up, with every field
//!   search-16, console-*          a log entry of search, and a node's report
//!   backup-1, backup-2, backup-3  backups of two shards; the last has one database
//!   recording-1                   a recording with a failover
//!   compressed                    a snapshot of Valkey 9.1, compressed by `lz4` and `zstd`, with the headers of Valkey 9.2
//!   redis-stack-7.4               search-options.rdb has suggestions, synonyms, dictionaries and the rarer index options;
//!                                 time-series.rdb has both encodings and a rule of each aggregation, and
//!                                 time-series.txt has Redis Stack's replies for it
//! ```

mod expected;
pub mod resume;
pub mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use almandine_cluster::version::ClusterVersion;

pub use self::expected::{Expected, ExpectedNode};
use crate::resp::{Client, ClientError, Value};

/// The length of the greeting that opens a bus connection.
pub const GREETING_LEN: usize = 57;
const EXTENSION: &str = ".tar.zst";
const COMPRESSION_LEVEL: i32 = 19;
const PADDING_MARK: &str = ".padded-to-";
/// Fewer trailing zeros stay in the file. sled preallocates 512 KiB.
const PADDING_MIN: usize = 4096;

/// The contents of files by their relative paths.
pub type Files = BTreeMap<PathBuf, Vec<u8>>;

/// The archive of one release, in memory.
pub struct Release {
    /// The version, followed by the commit if that is needed.
    pub name: String,
    files: Files,
}

impl Release {
    /// Returns a release without files.
    pub fn new(name: &str) -> Release {
        Release {
            name: name.to_owned(),
            files: Files::new(),
        }
    }

    /// Returns the path of the archive of a release.
    pub fn path(name: &str) -> PathBuf {
        archives().join(format!("{name}{EXTENSION}"))
    }

    /// Unpacks the archive of a release.
    ///
    /// # Panics
    /// If it is missing or damaged.
    pub fn open(name: &str) -> Release {
        let path = Release::path(name);
        let files = unpack(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Release {
            name: name.to_owned(),
            files,
        }
    }

    /// Unpacks all archives.
    pub fn all() -> Vec<Release> {
        let open = |path: &PathBuf| {
            let file = path.file_name().expect("a name").to_string_lossy();
            Release::open(file.strip_suffix(EXTENSION).expect("only archives"))
        };
        entries(&archives()).iter().map(open).collect()
    }

    /// Adds a file, without its padding.
    pub fn add(&mut self, path: &Path, mut bytes: Vec<u8>) {
        let zeros = bytes.iter().rev().take_while(|byte| **byte == 0).count();
        let mut name = path.as_os_str().to_owned();
        if zeros >= PADDING_MIN {
            name.push(format!("{PADDING_MARK}{}", bytes.len()));
            bytes.truncate(bytes.len() - zeros);
        }
        self.files.insert(name.into(), bytes);
    }

    /// Writes the archive.
    ///
    /// # Errors
    /// Fails if it exists, because golden files never change.
    pub fn save(&self) -> io::Result<()> {
        let mut archive = tar::Builder::new(Vec::new());
        for (path, bytes) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            archive.append_data(&mut header, path, bytes.as_slice())?;
        }
        let compressed = zstd::bulk::compress(&archive.into_inner()?, COMPRESSION_LEVEL)?;
        File::create_new(Release::path(&self.name))?.write_all(&compressed)
    }

    /// Returns the files under a directory of the archive, with their padding.
    pub fn files(&self, dir: &str) -> Files {
        let mut files = Files::new();
        for (path, bytes) in &self.files {
            let Ok(path) = path.strip_prefix(dir) else {
                continue;
            };
            let path = path.to_string_lossy();
            let mut bytes = bytes.clone();
            match path.split_once(PADDING_MARK) {
                Some((path, length)) => {
                    bytes.resize(length.parse().expect("a length"), 0);
                    files.insert(path.into(), bytes)
                }
                None => files.insert(path.into_owned().into(), bytes),
            };
        }
        files
    }

    /// Returns the description of a capture such as `group-killed`, if the release has it.
    pub fn expected(&self, capture: &str) -> Option<Expected> {
        let bytes = self.files.get(&Path::new(capture).join("expected.txt"))?;
        Some(Expected::parse(&String::from_utf8_lossy(bytes)))
    }

    /// Returns the names of the captures, such as `group-killed`.
    pub fn captures(&self) -> BTreeSet<&str> {
        let descriptions = self.files.keys().filter(|it| it.ends_with("expected.txt"));
        descriptions
            .filter_map(|path| path.parent()?.to_str())
            .collect()
    }
}

/// Whether this version accepts the node that has sent these bytes, which start with its bus greeting.
pub fn is_accepted_peer(stream: &[u8]) -> bool {
    let greeting = stream.get(..GREETING_LEN).unwrap_or_default();
    let field = greeting.windows(6).find(|it| it.starts_with(b"vers:"));
    field.is_some_and(|it| ClusterVersion(it[5]) >= ClusterVersion::PREVIOUS)
}

fn archives() -> PathBuf {
    Path::new(crate::DIR).join("data/golden/releases")
}

fn unpack(path: &Path) -> io::Result<Files> {
    let mut archive = tar::Archive::new(zstd::Decoder::new(File::open(path)?)?);
    let mut files = Files::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes)?;
        files.insert(entry.path()?.into_owned(), bytes);
    }
    Ok(files)
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut paths: Vec<_> = entries.map(|it| it.expect("an entry").path()).collect();
    paths.sort();
    paths
}

/// Returns the files under a directory.
pub fn read_tree(dir: &Path) -> Files {
    let mut files = Files::new();
    for path in entries(dir) {
        let name = Path::new(path.file_name().expect("a name"));
        if path.is_dir() {
            let inner = read_tree(&path).into_iter();
            files.extend(inner.map(|(inner, bytes)| (name.join(inner), bytes)));
        } else {
            files.insert(name.to_owned(), fs::read(&path).expect("a file"));
        }
    }
    files
}

/// Writes files under a directory, and creates the directories that they need.
pub fn write_tree(dir: &Path, files: &Files) {
    for (name, bytes) in files {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, bytes).expect("a copy");
    }
}

/// Runs commands that `; ` separates, and returns the last reply. Double quotes enclose an argument with spaces.
///
/// # Errors
/// Fails if the connection does.
pub fn run_commands(client: &mut Client, commands: &str) -> Result<Value, ClientError> {
    let mut reply = Value::Null;
    for command in commands.split("; ") {
        let mut args = Vec::new();
        for (index, part) in command.split('"').enumerate() {
            match index.is_multiple_of(2) {
                true => args.extend(part.split_whitespace()),
                false => args.push(part),
            }
        }
        reply = client.call(&args)?;
    }
    Ok(reply)
}

pub fn flatten(value: Value) -> String {
    match value {
        Value::Integer(number) => number.to_string(),
        Value::Array(values) => values
            .into_iter()
            .map(flatten)
            .collect::<Vec<_>>()
            .join(" "),
        other => other.text().unwrap_or_default(),
    }
}
