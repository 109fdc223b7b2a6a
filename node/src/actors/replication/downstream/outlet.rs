//! The socket of a link to a replica. For a standby site, a task compresses what is written, on another thread.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, Ready, split};
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::actors::replication::compression::Compressor;
use crate::actors::replication::disk::run_blocking;
use crate::actors::stream::Stream;
use crate::actors::task::{self, AbortOnDrop};

/// At most this many writes, each of at most this size, wait for the compressor.
const CHUNKS_MAX: usize = 4;
const CHUNK_SIZE: usize = 256 << 10;
/// The time for which writes collect after a small batch. Larger batches compress better and cost fewer wake-ups.
const COLLECT_TIME: Duration = Duration::from_millis(4);

pub(super) enum Outlet {
    Direct(Stream),
    Compressed {
        outgoing: mpsc::Sender<Vec<u8>>,
        incoming: mpsc::Receiver<io::Result<Vec<u8>>>,
        unread: Vec<u8>,
        _task: AbortOnDrop,
    },
}

impl Outlet {
    pub(super) fn compressed(socket: Stream) -> Outlet {
        let (outgoing, chunks) = mpsc::channel(CHUNKS_MAX);
        let (received, incoming) = mpsc::channel(CHUNKS_MAX);
        let task = task::spawn(async move {
            let Err(error) = carry(socket, chunks, &received).await;
            // The link may have ended already.
            let _ = received.send(Err(error)).await;
        });
        Outlet::Compressed {
            outgoing,
            incoming,
            unread: Vec::new(),
            _task: AbortOnDrop(task),
        }
    }

    /// See [`Stream::ready`].
    pub(super) async fn ready(&mut self, writes: bool) -> io::Result<Ready> {
        match self {
            Outlet::Direct(socket) => socket.ready(writes).await,
            Outlet::Compressed {
                outgoing,
                incoming,
                unread,
                ..
            } => tokio::select! {
                biased;
                bytes = incoming.recv() => {
                    unread.extend(bytes.ok_or(ErrorKind::BrokenPipe)??);
                    Ok(Ready::READABLE)
                }
                _ = outgoing.reserve(), if writes => Ok(Ready::WRITABLE),
            },
        }
    }

    pub(super) fn try_read(&mut self, into: &mut Vec<u8>) -> io::Result<usize> {
        match self {
            Outlet::Direct(socket) => socket.try_read(into),
            Outlet::Compressed { unread, .. } if unread.is_empty() => {
                Err(ErrorKind::WouldBlock.into())
            }
            Outlet::Compressed { unread, .. } => {
                let count = unread.len();
                into.append(unread);
                Ok(count)
            }
        }
    }

    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Outlet::Direct(socket) => socket.try_write(bytes),
            Outlet::Compressed { outgoing, .. } => {
                let permit = outgoing.try_reserve().map_err(|error| match error {
                    TrySendError::Full(()) => ErrorKind::WouldBlock,
                    TrySendError::Closed(()) => ErrorKind::BrokenPipe,
                })?;
                let count = bytes.len().min(CHUNK_SIZE);
                permit.send(bytes[..count].to_vec());
                Ok(count)
            }
        }
    }
}

async fn carry(
    socket: Stream,
    mut outgoing: mpsc::Receiver<Vec<u8>>,
    received: &mpsc::Sender<io::Result<Vec<u8>>>,
) -> io::Result<Infallible> {
    let (mut reader, mut writer) = split(socket);
    let receive = async {
        loop {
            let mut bytes = Vec::with_capacity(4096);
            if reader.read_buf(&mut bytes).await? == 0 || received.send(Ok(bytes)).await.is_err() {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    };
    let send = async {
        let mut compressor = Compressor::new()?;
        loop {
            let mut chunks = Vec::new();
            if outgoing.recv_many(&mut chunks, CHUNKS_MAX).await == 0 {
                return Err(ErrorKind::BrokenPipe.into());
            }
            let is_small = chunks.iter().map(Vec::len).sum::<usize>() < CHUNK_SIZE / 8;
            let bytes;
            (bytes, compressor) =
                run_blocking(move || Ok((compressor.compress(&chunks)?, compressor))).await?;
            writer.write_all(&bytes).await?;
            if is_small {
                tokio::time::sleep(COLLECT_TIME).await;
            }
        }
    };
    tokio::select! {
        result = receive => result,
        result = send => result,
    }
}
