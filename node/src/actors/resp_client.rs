//! Sends requests to another server, and reads its replies.

use std::io;

use almandine_protocol::{ReplyDecoder, Value};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::stream::Stream;

const READ_SIZE: usize = 4096;

/// It is unusable after an error or a cancelled call.
pub(super) struct RespClient {
    stream: Stream,
    /// The last read, and how much of it is decoded.
    input: (Vec<u8>, usize),
}

impl RespClient {
    pub(super) fn new(stream: Stream) -> RespClient {
        RespClient {
            stream,
            input: (Vec::with_capacity(READ_SIZE), 0),
        }
    }

    pub(super) fn into_stream(self) -> Stream {
        self.stream
    }

    pub(super) async fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        self.stream.write_all(requests).await
    }

    /// Returns the next reply. Subtracts the bytes that it reads from `budget`, and fails if they exceed it.
    pub(super) async fn receive(&mut self, budget: &mut usize) -> io::Result<Value> {
        let mut decoder = ReplyDecoder::default();
        let (input, decoded) = &mut self.input;
        loop {
            if *decoded == input.len() {
                input.clear();
                *decoded = 0;
                self.stream.read_buf(input).await?;
                if input.is_empty() {
                    return Err(io::Error::other("it has closed the connection"));
                }
                let left = budget.checked_sub(input.len());
                *budget = left.ok_or_else(|| io::Error::other("its reply is too large"))?;
            }
            let mut unread = &input[*decoded..];
            let reply = decoder.read(&mut unread)?.map_err(io::Error::other)?;
            *decoded = input.len() - unread.len();
            if let Some(reply) = reply {
                return Ok(reply);
            }
        }
    }

    /// Whether the server has sent more than the replies that were received.
    pub(super) fn has_surplus(&self) -> bool {
        self.input.1 < self.input.0.len()
    }
}
