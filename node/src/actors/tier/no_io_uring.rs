//! Replaces `io_uring.rs` on other systems.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::sync::Arc;

use actix::Addr;
use almandine_storage::keyspace::tier::Read;

use super::blocking::ReaderActor;

pub(super) struct Ring(Infallible);

impl Ring {
    pub(super) fn start(_: File, _: Addr<ReaderActor>) -> io::Result<Ring> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn push(&self, _: Vec<Arc<Read>>) {
        match self.0 {}
    }
}
