//! Carries the messages of a forwarding link over a bus channel. A link within one process needs no transport.
//!
//! A frame is `[flag][bytes]`. The bytes up to a frame with the flag `LAST` are whole messages, possibly none.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use almandine_forwarding::wire::{decode_all, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::actors::bus::channel::{Channel, Reader, Writer};

const LAST: u8 = 0;
const MORE: u8 = 1;
const FRAME_BYTES: usize = 1 << 20;
const MESSAGE_MAX: usize = u32::MAX as usize;
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// A link shares its thread with commands, so silence alone says little about the peer. By default, a primary steps down
/// before one of its commands has taken this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const SUSPECT_SILENCE_MAX: Duration = Duration::from_secs(1);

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
    // Counted in ticks, so that a stall of this process does not count.
    let silence = Cell::new(Duration::ZERO);
    let watchdog = async {
        while silence.get() < SILENCE_MAX
            && !(silence.get() >= SUSPECT_SILENCE_MAX && is_suspected())
        {
            sleep(KEEPALIVE_INTERVAL).await;
            silence.set(silence.get() + KEEPALIVE_INTERVAL);
        }
    };
    tokio::select! {
        biased;
        result = receive(channel.reader, end.sender, &silence) => result,
        result = send(channel.writer, end.receiver) => result,
        () = watchdog => Err(io::ErrorKind::TimedOut.into()),
    }
}

async fn receive<T: DeserializeOwned>(
    mut reader: Reader,
    to: mpsc::Sender<Vec<T>>,
    silence: &Cell<Duration>,
) -> io::Result<()> {
    let mut partial = Vec::new();
    loop {
        let frame = reader.read().await?;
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
    mut writer: Writer,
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
                    writer.write([&[MORE], chunk].concat()).await?;
                    tokio::task::yield_now().await;
                }
                writer.write(vec![LAST]).await?;
                frame = vec![LAST];
            }
        }
        writer.write(frame).await?;
    }
}
