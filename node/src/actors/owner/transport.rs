//! Carries the messages of a forwarding link over a bus channel, or between sites over a data port. A link within one
//! process needs no transport.
//!
//! A frame is `[flag][bytes]`. The bytes up to a frame with the flag `LAST` are whole messages, possibly none.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use almandine_forwarding::wire::{Request, Response, decode_all, encode};
use almandine_resources::buffers::{Account, MemoryCharge};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::actors::bus::channel::Channel;

const LAST: u8 = 0;
const MORE: u8 = 1;
/// The largest frame that any release sends.
const FRAME_BYTES_MAX: usize = 1 << 20;
/// Small enough for a slow link to show that it is alive.
const FRAME_BYTES: usize = 64 << 10;
/// Fewer bytes are not worth an update of the shared total.
const CHARGED_BYTES_MIN: usize = 16 << 10;
const MESSAGE_MAX: usize = u32::MAX as usize;
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// A link shares its thread with commands, so silence alone says little about the peer. By default, a primary steps down
/// before one of its commands has taken this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const SUSPECT_SILENCE_MAX: Duration = Duration::from_secs(1);
/// No failure detector watches single nodes of the other site.
const SITE_SILENCE_MAX: Duration = Duration::from_secs(10);

/// A message of a link.
pub trait Message {
    fn memory(&self) -> usize;
}

impl Message for Request {
    fn memory(&self) -> usize {
        Request::memory(self)
    }
}

impl Message for Response {
    fn memory(&self) -> usize {
        Response::memory(self)
    }
}

/// Counts requests, replies and messages as client memory while no connection has them. They would evict keys otherwise.
#[derive(Debug)]
pub struct InTransit(MemoryCharge);

impl Default for InTransit {
    fn default() -> InTransit {
        InTransit(MemoryCharge::new(Account::Clients, 0))
    }
}

impl InTransit {
    pub fn set(&mut self, bytes: usize) {
        self.0.set(bytes - bytes % CHARGED_BYTES_MIN);
    }

    pub fn add(&mut self, bytes: usize) {
        self.set(self.0.bytes() + bytes);
    }
}

/// The messages of one turn of the event loop.
pub struct Delivery<T> {
    pub messages: Vec<T>,
    pub charge: InTransit,
}

impl<T: Message> Delivery<T> {
    pub fn new(messages: Vec<T>) -> Delivery<T> {
        let mut charge = InTransit::default();
        charge.set(messages.iter().map(T::memory).sum());
        Delivery { messages, charge }
    }
}

/// For how long a link has received nothing. It is counted in ticks, so that a stall of this process does not count.
#[derive(Debug, Default)]
pub struct Silence(Cell<Duration>);

impl Silence {
    pub fn get(&self) -> Duration {
        self.0.get()
    }
}

/// One end of a link.
pub struct LinkEnd<Out, In> {
    pub sender: mpsc::Sender<Delivery<Out>>,
    pub receiver: mpsc::Receiver<Delivery<In>>,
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
pub async fn carry<Received: DeserializeOwned + Message, Sent: Serialize>(
    channel: Channel,
    end: LinkEnd<Received, Sent>,
    silence: &Silence,
    is_suspected: impl Fn() -> bool,
) -> io::Result<()> {
    let Channel {
        mut reader,
        mut writer,
        ..
    } = channel;
    let read = async move || reader.read().await;
    let write = async move |frame| writer.write(frame).await;
    exchange(read, write, end, silence, SILENCE_MAX, is_suspected).await
}

/// Like [`carry`], with a 32-bit length before each frame.
pub async fn carry_between_sites<Received: DeserializeOwned + Message, Sent: Serialize>(
    stream: impl AsyncRead + AsyncWrite,
    end: LinkEnd<Received, Sent>,
    silence: &Silence,
    is_suspected: impl Fn() -> bool,
) -> io::Result<()> {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader);
    let read = async move || {
        let length = reader.read_u32().await? as usize;
        if length > FRAME_BYTES_MAX + 1 {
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
    exchange(read, write, end, silence, SITE_SILENCE_MAX, is_suspected).await
}

async fn exchange<Received: DeserializeOwned + Message, Sent: Serialize>(
    read: impl AsyncFnMut() -> io::Result<Bytes>,
    write: impl AsyncFnMut(Vec<u8>) -> io::Result<()>,
    end: LinkEnd<Received, Sent>,
    Silence(silence): &Silence,
    silence_max: Duration,
    is_suspected: impl Fn() -> bool,
) -> io::Result<()> {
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
        result = receive(read, end.sender, silence) => result,
        result = send(write, end.receiver) => result,
        () = watchdog => Err(io::ErrorKind::TimedOut.into()),
    }
}

async fn receive<T: DeserializeOwned + Message>(
    mut read: impl AsyncFnMut() -> io::Result<Bytes>,
    to: mpsc::Sender<Delivery<T>>,
    silence: &Cell<Duration>,
) -> io::Result<()> {
    let (mut partial, mut charge) = (Vec::new(), InTransit::default());
    loop {
        let frame = read().await?;
        silence.take();
        let messages = match frame.split_first() {
            Some((&LAST, bytes)) if partial.is_empty() => decode_all(bytes)?,
            Some((&flag @ (LAST | MORE), bytes)) if bytes.len() <= MESSAGE_MAX - partial.len() => {
                partial.extend_from_slice(bytes);
                if flag == MORE {
                    charge.set(partial.capacity());
                    continue;
                }
                // Decoding copies the bytes.
                charge.set(partial.capacity() + partial.len());
                decode_all(&std::mem::take(&mut partial))?
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        let delivery = Delivery::new(messages);
        charge.set(0);
        if !delivery.messages.is_empty() && to.send(delivery).await.is_err() {
            return Ok(());
        }
    }
}

async fn send<T: Serialize>(
    mut write: impl AsyncFnMut(Vec<u8>) -> io::Result<()>,
    mut from: mpsc::Receiver<Delivery<T>>,
) -> io::Result<()> {
    let mut keepalives = interval(KEEPALIVE_INTERVAL);
    keepalives.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let next = tokio::select! {
            biased;
            next = from.recv() => next,
            _ = keepalives.tick() => {
                write(vec![LAST]).await?;
                continue;
            }
        };
        let Some(Delivery {
            messages,
            charge: _charge,
        }) = next
        else {
            return Ok(());
        };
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
