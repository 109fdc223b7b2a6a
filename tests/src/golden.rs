//! Reads the data directories in `data/golden/releases`.
//!
//! `examples/capture_golden` writes them. Each scenario has a directory for each node, and `expected.txt`:
//!
//! ```text
//!   args ARGUMENTS        of all nodes
//!   node ID PRIMARY       the next node: its ID, and the number of its primary; `-` for none
//!   read COMMAND = REPLY  what that node holds
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use crate::resp::Value;

pub struct Expected {
    pub args: Vec<String>,
    pub nodes: Vec<ExpectedNode>,
}

pub struct ExpectedNode {
    pub id: Option<String>,
    pub primary: Option<usize>,
    pub reads: Vec<(String, String)>,
}

pub fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut paths: Vec<_> = entries.map(|it| it.expect("an entry").path()).collect();
    paths.sort();
    paths
}

pub fn read_expected(capture: &Path) -> Expected {
    let text = fs::read_to_string(capture.join("expected.txt")).expect("a description");
    let (mut args, mut nodes) = (Vec::new(), Vec::new());
    for line in text.lines() {
        match line.split_once(' ') {
            Some(("args", words)) => args = words.split(' ').map(str::to_owned).collect(),
            Some(("node", words)) => {
                let (id, primary) = words.split_once(' ').expect("an ID and a primary");
                nodes.push(ExpectedNode {
                    id: (id != "-").then(|| id.to_owned()),
                    primary: primary.parse().ok(),
                    reads: Vec::new(),
                });
            }
            Some(("read", words)) => {
                let (command, reply) = words.split_once(" = ").expect("a command and a reply");
                let node: &mut ExpectedNode = nodes.last_mut().expect("a node");
                node.reads.push((command.to_owned(), reply.to_owned()));
            }
            _ => panic!("{}: unknown line {line}", capture.display()),
        }
    }
    Expected { args, nodes }
}

/// Returns the files under a directory, with relative paths. `NAME.padded-to-N` becomes `NAME`, extended with zeros to N bytes.
pub fn read_tree(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    for path in entries(dir) {
        let name = path.file_name().expect("a name").to_string_lossy();
        if path.is_dir() {
            files.extend(
                read_tree(&path)
                    .into_iter()
                    .map(|(inner, bytes)| (Path::new(&*name).join(inner), bytes)),
            );
            continue;
        }
        let mut bytes = fs::read(&path).expect("a file");
        let (name, length) = name
            .split_once(".padded-to-")
            .map_or((&*name, bytes.len()), |(name, length)| {
                (name, length.parse().expect("a length"))
            });
        bytes.resize(length, 0);
        files.push((name.into(), bytes));
    }
    files
}

/// Writes a file, and creates its directories.
pub fn write_file(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    fs::write(path, bytes).expect("a copy");
}

/// Copies the files of [`read_tree`].
pub fn copy_tree(from: &Path, to: &Path) {
    for (name, bytes) in read_tree(from) {
        write_file(&to.join(name), &bytes);
    }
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
