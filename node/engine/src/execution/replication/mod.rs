//! Writes the journal, and applies the commands of a stream.

pub(super) mod comparison;
pub(super) mod journal_writer;
pub(super) mod replay;
pub mod replica_stream;
pub(super) mod restore;
pub(super) mod script_journal;
pub(super) mod site;
