//! Carries the messages of a forwarding link over a bus channel, or between sites over a data port. A link within one
//! process needs no transport.
//!
//! A frame is `[flag][bytes]`. The bytes up to a frame with the flag `LAST` are whole messages, possibly none.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use almandine_forwarding::wire::{decode_all, encode};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::actors::bus::channel::Channel;

const LAST: u8 = 0;
const MORE: u8 = 1;
const FRAME_BYTES: usize = 1 << 20;
const MESSAGE_MAX: usize = u32::MAX as usize;
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// A link shares its thread with commands, so silence alone says little about the peer. By default, a primary steps down
/// before one of its commands has taken this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const SUSPECT_SILENCE_MAX: Duration = Duration::from_secs(1);
/// No failure detector watches single nodes of the other site.
const SITE_SILENCE_MAX: Duration = Duration::from_secs(10);

/// One end of a link. Each item holds the messages of one turn of the event loop.
pub struct LinkEnd<Out, In> {
    pub sender: mpsc::Sender<Vec<Out>>,
    pub receiver: mpsc::Receiver<Vec<In>>,
}

pub fn link<A, B>() -> (LinkEnd<A, B>, LinkEnd<B, A>) {
    let (sender, other_receiver) = mpsc::channel(2);
    let (other_sender, receiver) = mpsc::channel(2);
    (
        LinkEnd { sender, receiver },
        LinkEnd {
            sender: other_sender,
            receiver: other_receiver,
        },
    )
}

/// Connects `end` to the peer until either side closes, or the peer is silent for too long.
pub async fn carry<Received: DeserializeOwned, Sent: Serialize>(
    channel: Channel,
    end: LinkEnd<Received, Sent>,
    is_suspected: impl Fn() -> bool,
) -> io::Result<()> {
    let Channel {
        mut reader,
        mut writer,
        ..
    } = channel;
    let read = async move || reader.read().await;
    let write = async move |frame| writer.write(frame).await;
    exchange(read, write, end, SILENCE_MAX, is_suspected).await
}

/// Like [`carry`], with a 32-bit length before each frame.
pub async fn carry_between_sites<Received: DeserializeOwned, Sent: Serialize>(
    stream: impl AsyncRead + AsyncWrite,
    end: LinkEnd<Received, Sent>,
    is_suspected: impl Fn() -> bool,
) -> io::Result<()> {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader);
    let read = async move || {
        let length = reader.read_u32().await? as usize;
        if length > FRAME_BYTES + 1 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut frame = vec![0; length];
        reader.read_exact(&mut frame).await?;
        Ok(Bytes::from(frame))
    };
    let write = async move |frame: Vec<u8>| {
        let length = (frame.len() as u32).to_be_bytes();
        writer.write_all(&[&length[..], &frame].concat()).await
    };
    exchange(read, write, end, SITE_SILENCE_MAX, is_suspected).await
}

async fn exchange<Received: DeserializeOwned, Sent: Serialize>(
    read: impl AsyncFnMut() -> io::Result<Bytes>,
    write: impl AsyncFnMut(Vec<u8>) -> io::Result<()>,
    end: LinkEnd<Received, Sent>,
    silence_max: Duration,
    is_suspected: impl Fn() -> bool,
) -> io::Result<()> {
    // Counted in ticks, so that a stall of this process does not count.
    let silence = Cell::new(Duration::ZERO);
    let watchdog = async {
        while silence.get() < silence_max
            && !(silence.get() >= SUSPECT_SILENCE_MAX && is_suspected())
        {
            sleep(KEEPALIVE_INTERVAL).await;
            silence.set(silence.get() + KEEPALIVE_INTERVAL);
        }
    };
    tokio::select! {
        biased;
        result = receive(read, end.sender, &silence) => result,
        result = send(write, end.receiver) => result,
        () = watchdog => Err(io::ErrorKind::TimedOut.into()),
    }
}

async fn receive<T: DeserializeOwned>(
    mut read: impl AsyncFnMut() -> io::Result<Bytes>,
    to: mpsc::Sender<Vec<T>>,
    silence: &Cell<Duration>,
) -> io::Result<()> {
    let mut partial = Vec::new();
    loop {
        let frame = read().await?;
        silence.take();
        let messages = match frame.split_first() {
            Some((&LAST, bytes)) if partial.is_empty() => decode_all(bytes)?,
            Some((&flag @ (LAST | MORE), bytes)) if bytes.len() <= MESSAGE_MAX - partial.len() => {
                partial.extend_from_slice(bytes);
                if flag == MORE {
                    continue;
                }
                decode_all(&std::mem::take(&mut partial))?
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        if !messages.is_empty() && to.send(messages).await.is_err() {
            return Ok(());
        }
    }
}

async fn send<T: Serialize>(
    mut write: impl AsyncFnMut(Vec<u8>) -> io::Result<()>,
    mut from: mpsc::Receiver<Vec<T>>,
) -> io::Result<()> {
    let mut keepalives = interval(KEEPALIVE_INTERVAL);
    keepalives.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let next = tokio::select! {
            biased;
            next = from.recv() => next,
            _ = keepalives.tick() => Some(Vec::new()),
        };
        let Some(messages) = next else { return Ok(()) };
        let mut frame = Vec::with_capacity(128 * messages.len());
        frame.push(LAST);
        for message in messages {
            encode(&message, &mut frame);
            drop(message);
            if frame.len() > FRAME_BYTES {
                for chunk in frame[1..].chunks(FRAME_BYTES) {
                    write([&[MORE], chunk].concat()).await?;
                    tokio::task::yield_now().await;
                }
                write(vec![LAST]).await?;
                frame = vec![LAST];
            }
        }
        write(frame).await?;
    }
}
