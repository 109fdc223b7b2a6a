//! Keeps the backlog across a clean restart of a node without an AOF, so that replicas which are slightly behind can resume.
//!
//! The file `DBFILENAME.backlog` holds the line `ID START LENGTH` and then that many bytes of the replication stream
//! (the journal).

use std::fs::{self};
use std::io::{self};

use almandine_engine::node::Node;
use almandine_journal::journal::Id;
use almandine_storage::formats::disk::replace_file;

fn path(node: &Node) -> String {
    format!("{}.backlog", node.params().dbfilename)
}

/// Writes the file at shutdown, if the node takes snapshots and takes part in replication.
pub(super) fn save(node: &Node) -> io::Result<()> {
    let (journal, mut bytes) = (&node.journal, Vec::new());
    let (start, length) = journal.backlog();
    let is_replicated = node.cluster.is_some() || node.replication.has_recent_replicas();
    if !is_replicated || length == 0 || node.params().save.is_empty() {
        return Ok(());
    }
    journal.read(start, length, &mut bytes);
    let header = format!("{} {start} {}\n", journal.history().id(), bytes.len());
    replace_file(path(node).as_ref(), &[header.as_bytes(), &bytes])
}

/// Refills the backlog if the file belongs to the snapshot that was loaded, and removes the file.
pub(super) fn restore(node: &Node) -> io::Result<()> {
    let contents = match fs::read(path(node)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        contents => contents?,
    };
    fs::remove_file(path(node))?;
    let (id, start, bytes) = parse(&contents).ok_or(io::ErrorKind::InvalidData)?;
    let (journal, offset) = (&node.journal, node.journal.offset());
    // The file may extend past the snapshot's offset, because a replica keeps replicating during its final save.
    // Restore only the bytes up to that offset.
    let length = offset
        .checked_sub(start)
        .and_then(|it| usize::try_from(it).ok());
    if let Some(bytes) = length.and_then(|length| bytes.get(..length))
        && journal.history().has_prefix(id, offset)
    {
        journal.restore_backlog(bytes);
    }
    Ok(())
}

fn parse(contents: &[u8]) -> Option<(Id, u64, &[u8])> {
    let (line, bytes) = contents.split_at(contents.iter().position(|it| *it == b'\n')? + 1);
    let mut words = std::str::from_utf8(line).ok()?.split_whitespace();
    let (id, start) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    (words.next()?.parse() == Ok(bytes.len())).then_some((id, start, bytes))
}
