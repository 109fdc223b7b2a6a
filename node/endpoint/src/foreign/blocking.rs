//! A blocking command waits at the source in short *slices*. Between two of them it can move without losing an element.

use almandine_catalog::Args;
use almandine_forwarding::wire::{End, Event};
use almandine_protocol::{Value, number};

use super::frames::Received;
use super::{Adapter, Exchange, Kind, Verdict};

const SLICE_MS: u64 = 250;

/// Returns the position of the timeout of XREAD or XREADGROUP, and the number of its streams.
fn stream_options(args: Args<'_>) -> Option<(usize, usize)> {
    let (mut at, mut timeout) = (1, None);
    loop {
        at += match &args.get(at)?.to_ascii_lowercase()[..] {
            b"streams" => return Some((timeout?, (args.len() - at - 1) / 2)),
            b"group" => 3,
            b"noack" => 1,
            b"block" => {
                timeout = Some(at + 1);
                2
            }
            _ => 2,
        };
    }
}

fn stream_id(text: &[u8]) -> Option<(u64, u64)> {
    let text = str::from_utf8(text).ok()?;
    let (ms, sequence) = text.split_once('-').unwrap_or((text, "0"));
    ms.parse().ok().zip(sequence.parse().ok())
}

fn first_element(value: &Value) -> Option<&Value> {
    match value {
        Value::Array(elements) => elements.first(),
        _ => None,
    }
}

impl Adapter {
    /// Returns how many of the last arguments are positions of XREAD.
    fn stream_count(&self, args: Args<'_>) -> usize {
        match self.name(args) {
            "xread" => stream_options(args).map_or(0, |(_, count)| count),
            _ => 0,
        }
    }

    /// Returns `None` unless the request waits for keys, with a valid timeout.
    pub(super) fn start_blocking(&mut self, exchange: &mut Exchange, args: Args<'_>) -> Option<()> {
        let (at, is_in_seconds) = match self.name(args) {
            "blpop" | "brpop" | "brpoplpush" | "bzpopmax" | "bzpopmin" => (args.len() - 1, true),
            "blmove" | "blmovem" => (5, true),
            "blmpop" | "bzmpop" => (1, true),
            "xread" | "xreadgroup" => (stream_options(args)?.0, false),
            _ => return None,
        };
        let timeout_ms = match is_in_seconds {
            true => (args
                .double(at)
                .ok()
                .filter(|seconds| (0.0..1e15).contains(seconds))?
                * 1000.0)
                .ceil() as u64,
            false => number::parse_u64(args.at(at))?,
        };
        let resume = exchange.extras.resume.clone();
        // The relay's clock starts after the first slice.
        let waited_ms = resume
            .as_ref()
            .map_or(0, |resume| resume.waited_ms + SLICE_MS);
        let left_ms = if timeout_ms == 0 {
            u64::MAX
        } else {
            timeout_ms.saturating_sub(waited_ms)
        };
        // Some versions round 0.001 down to 0, which means no timeout.
        let slice_ms = left_ms.clamp(2, SLICE_MS);
        exchange.kind = if left_ms > SLICE_MS {
            Kind::Slice
        } else {
            Kind::Pipeline
        };
        let mut words = Vec::from_iter(args.from(0).map(Vec::from));
        words[at] = match is_in_seconds {
            true => format!("0.{slice_ms:03}").into(),
            false => slice_ms.to_string().into(),
        };
        let count = self.stream_count(args);
        for (nth, at) in (args.len() - count..args.len()).enumerate() {
            if let Some((ms, sequence)) = resume.as_ref().and_then(|resume| resume.streams.get(nth))
            {
                words[at] = format!("{ms}-{sequence}").into();
            } else if args.at(at) == b"$" && exchange.kind == Kind::Slice {
                self.send(
                    exchange,
                    [
                        b"XREVRANGE",
                        args.at(at - count),
                        b"+",
                        b"-",
                        b"COUNT",
                        b"1",
                    ],
                );
                // ASKING covers only one command.
                if exchange.extras.is_asking {
                    self.send_words(exchange, &["ASKING"]);
                }
            }
        }
        self.send(exchange, words.iter().map(Vec::as_slice));
        Some(())
    }

    pub(super) fn conclude_slice(&mut self, exchange: &Exchange, replies: &[Received]) -> Verdict {
        let (last, tops) = replies.split_last().expect("the command was sent");
        let result = Some(last).filter(|last| !last.is_null());
        if let Some(reply) = result.or_else(|| tops.iter().find(|top| top.is_error())) {
            return Verdict::reply(&reply.bytes[..]);
        }
        let args = exchange.requests[0].args();
        let mut tops = tops.iter().filter(|top| top.bytes.starts_with(b"*"));
        let positions = args
            .from(args.len() - self.stream_count(args))
            .map(|id| match id {
                b"$" => stream_id(first_element(first_element(&tops.next()?.value()?)?)?.bytes()?),
                _ => stream_id(id),
            });
        // A stream without a position is empty. The relay keeps the positions of the first slice.
        self.events.push(Event::Blocked(
            positions.map(Option::unwrap_or_default).collect(),
        ));
        Verdict::end(End::Continue)
    }
}
