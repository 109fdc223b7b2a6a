//! Replaces this module on systems without io_uring. Its types have no values, so their uses compile to nothing.

use std::convert::Infallible;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;
use std::task::{Context, Poll};

use actix::ArbiterHandle;
use almandine_engine::node::Node;
use almandine_platform::net::OwnedSocket;
use almandine_storage::SharedBytes;

use super::ProbeError;
use super::socket::Bytes;

pub struct Absent(Infallible);

pub(super) type EpollQuotaPermit = Absent;
pub(super) type RingSocket = Absent;

fn unavailable() -> io::Error {
    io::Error::new(ErrorKind::Unsupported, "only Linux has it")
}

pub fn probe() -> Result<(), ProbeError> {
    Err(unavailable().into())
}

pub fn watch(_: Arc<Node>, _: ArbiterHandle) -> io::Result<Absent> {
    Err(unavailable())
}

pub fn start(_: Arc<Node>, monitor: Absent) -> io::Result<()> {
    match monitor.0 {}
}

pub(super) fn is_disabled() -> bool {
    true
}

pub(super) fn for_next_client() -> Option<Absent> {
    None
}

impl Absent {
    pub(super) fn take() -> Option<Self> {
        None
    }

    pub(super) fn adopt(&self, _: OwnedSocket) -> Self {
        match self.0 {}
    }

    pub(super) fn poll_read<'a>(
        &self,
        _: &'a mut [u8],
        _: &mut Context<'_>,
    ) -> Poll<io::Result<Bytes<'a>>> {
        match self.0 {}
    }

    pub(super) fn poll_read_into(
        &self,
        _: &mut Vec<u8>,
        _: usize,
        _: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        match self.0 {}
    }

    pub(super) fn try_write(&self, _: &[u8]) -> io::Result<usize> {
        match self.0 {}
    }

    pub(super) fn try_write_parts(&self, _: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.0 {}
    }

    pub(super) fn try_batch(&self, _: &[u8], _: &SharedBytes, _: &[u8]) -> bool {
        match self.0 {}
    }

    pub(super) fn poll_write(&self, _: &[u8], _: &mut Context<'_>) -> Poll<io::Result<usize>> {
        match self.0 {}
    }

    pub(super) fn poll_detach(
        &self,
        _: &mut Context<'_>,
    ) -> Poll<io::Result<(OwnedSocket, Vec<u8>)>> {
        match self.0 {}
    }

    pub(super) fn poll_drained(&self, _: &mut Context<'_>) -> Poll<()> {
        match self.0 {}
    }
}
