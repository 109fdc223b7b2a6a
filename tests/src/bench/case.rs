//! Request generation and dataset loading for the benchmark cases in `cases.rs`.

use std::str::FromStr;

use almandine_storage::Rng;

use super::Failure;
use super::cases::{BASIC, OPTIONAL};
use super::load::{ReplyShape, Requests};
use crate::resp::{Client, encode_request};

/// A benchmarked command.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    /// The name used in tables and flags.
    pub name: &'static str,
    pub(super) data: Dataset,
    /// Generates the measured requests.
    pub(super) request: Template,
    pub(super) reply: ReplyShape,
    /// Whether the request or its reply contains a value, so that the case is measured for each value size.
    pub(super) has_value: bool,
    pub(super) effect: DataEffect,
}

/// How a case's requests affect its dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DataEffect {
    /// The dataset keeps its size.
    None,
    /// The dataset grows, so it is reloaded for each sample.
    Grows,
    /// Each request can be sent only once, and the dataset is reloaded for each sample.
    Consumes,
}

/// The data loaded into a server before it is measured.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dataset {
    /// Consecutive cases with the same dataset name share one load.
    pub(super) name: &'static str,
    /// Maps [`Size::keys`] to the number of requests that load the dataset.
    pub(super) count: fn(usize) -> usize,
    pub(super) request: Template,
}

/// Generates commands, one per line, with arguments separated by spaces.
pub(super) type Template = fn(&mut Context) -> String;

/// The inputs of a [`Template`].
pub(super) struct Context {
    /// The request index: per client when measuring, global when loading.
    pub(super) number: usize,
    /// The index of the sending client.
    pub(super) client: usize,
    pub(super) size: Size,
    pub(super) value: String,
    pub(super) rng: Rng,
}

/// Size of the data.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    /// Number of keys, fields and members.
    pub(super) keys: usize,
    /// Value size in bytes.
    pub(super) value: usize,
    /// Connections that send requests.
    pub(super) clients: usize,
}

/// Requests are encoded beforehand up to this many bytes and repeat after that.
const ENCODED_MAX: usize = 96 << 20;
/// Minimum number of encoded requests; larger than any pipeline.
const ENCODED_MIN: usize = 128;
/// Pipeline depth for loading a dataset.
const FILL_PIPELINE: usize = 512;

impl Context {
    fn new(size: Size, seed: u64) -> Self {
        Context {
            number: 0,
            client: 0,
            size,
            value: String::from_utf8_lossy(&value(size.value)).into_owned(),
            rng: Rng::new(seed),
        }
    }

    /// Returns a random key index.
    pub(super) fn random_key(&mut self) -> usize {
        self.rng.below(self.size.keys)
    }
}

impl Case {
    /// Returns the comma-separated names of the default cases.
    pub fn basic_names() -> String {
        BASIC.map(|case| case.name).join(",")
    }

    /// Encodes requests with random keys.
    pub(super) fn requests(self, size: Size, seed: u64) -> Requests {
        let mut ctx = Context::new(size, seed);
        let mut sample = Vec::new();
        encode_lines(&(self.request)(&mut ctx), &mut sample);
        let count = (ENCODED_MAX / sample.len()).clamp(ENCODED_MIN, size.keys.max(ENCODED_MIN));
        let per_client = (count / size.clients).max(1);
        let may_repeat = self.effect != DataEffect::Consumes;
        Requests::encode(count, may_repeat, |out, number| {
            (ctx.client, ctx.number) = (number / per_client, number % per_client);
            encode_lines(&(self.request)(&mut ctx), out);
            self.reply
        })
    }

    /// Flushes the server and loads the case's dataset.
    pub(super) fn prepare(self, client: &mut Client, size: Size) -> Result<(), Failure> {
        client.call(&["FLUSHALL", "SYNC"])?;
        let mut ctx = Context::new(size, size.keys as u64);
        fill(client, (self.data.count)(size.keys), |out, number| {
            ctx.number = number;
            encode_lines(&(self.data.request)(&mut ctx), out);
        })
    }
}

impl FromStr for Case {
    type Err = ();

    fn from_str(name: &str) -> Result<Case, ()> {
        let mut all = BASIC.iter().chain(OPTIONAL);
        all.find(|case| case.name == name).copied().ok_or(())
    }
}

/// Encodes the output of a [`Template`] as RESP.
pub(super) fn encode_lines(lines: &str, out: &mut Vec<u8>) {
    for line in lines.lines() {
        encode_request(&line.split(' ').collect::<Vec<_>>(), out);
    }
}

/// Pipelines `count` requests produced by `encode`. Fails on an error reply.
pub(super) fn fill(
    client: &mut Client,
    count: usize,
    mut encode: impl FnMut(&mut Vec<u8>, usize),
) -> Result<(), Failure> {
    let mut batch = Vec::new();
    for start in (0..count).step_by(FILL_PIPELINE) {
        let end = (start + FILL_PIPELINE).min(count);
        batch.clear();
        for number in start..end {
            encode(&mut batch, number);
        }
        client.send_raw(&batch)?;
        for _ in start..end {
            let reply = client.receive()?;
            if reply.is_error() {
                let text = reply.text().unwrap_or_default();
                return Err(format!("cannot load the dataset: {text}").into());
            }
        }
    }
    Ok(())
}

/// Returns a non-numeric value of `size` bytes.
pub(super) fn value(size: usize) -> Vec<u8> {
    (0..size)
        .map(|i| b"xyzabcdefghijklmnopqrstuvw"[i % 26])
        .collect()
}
