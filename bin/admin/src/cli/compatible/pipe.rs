//! `--pipe`: loads requests from standard input.

use std::io::{self, BufRead, BufReader};
use std::process::ExitCode;
use std::time::Duration;

use almandine_catalog::params::conf;
use almandine_protocol::{ReplyDecoder, Value, write_request};
use anyhow::{Context, Result, ensure};

use super::link::error_text;
use crate::cli::session::next_reply;
use crate::cli::{STREAMING, Words};
use crate::client::Connection;
use crate::output;

/// Fits in the socket buffers, so a write cannot block on a node that waits for its replies to be read.
const WINDOW_BYTES: usize = 32 * 1024;

#[derive(Default)]
struct Pipeline {
    unsent: Vec<u8>,
    requests: u64,
    replies: u64,
    errors: u64,
}

impl Pipeline {
    fn flush(&mut self, connection: &mut Connection) -> Result<()> {
        connection.send(&self.unsent)?;
        self.unsent.clear();
        while self.replies < self.requests {
            if let Some(error) = error_text(&next_reply(connection)?) {
                output::notice(error);
                self.errors += 1;
            }
            self.replies += 1;
        }
        Ok(())
    }
}

pub(super) fn run(connection: &mut Connection, timeout: Duration) -> Result<ExitCode> {
    if !timeout.is_zero() {
        connection.set_timeout(timeout)?;
    }
    let mut input = BufReader::with_capacity(WINDOW_BYTES, io::stdin().lock());
    let mut pipeline = Pipeline::default();
    while !input.fill_buf()?.is_empty() {
        let request = read_request(&mut input);
        if !request
            .as_ref()
            .is_ok_and(|it| pipeline.unsent.len() + it.len() <= WINDOW_BYTES)
        {
            pipeline.flush(connection)?;
        }
        let request =
            request.with_context(|| format!("Stopped after {} requests", pipeline.requests))?;
        pipeline.requests += u64::from(!request.is_empty());
        pipeline.unsent.extend(request);
        // The input has ended, or the next read may block.
        if input.buffer().is_empty() {
            pipeline.flush(connection)?;
        }
    }
    let Pipeline {
        errors, replies, ..
    } = pipeline;
    output::line("All data transferred. Waiting for the last reply...");
    output::line("Last reply received from server.");
    output::line(format_args!("errors: {errors}, replies: {replies}"));
    Ok(ExitCode::from(u8::from(errors > 0)))
}

/// Returns the next request in RESP, or no bytes for an empty one.
fn read_request(input: &mut impl BufRead) -> Result<Vec<u8>> {
    let words = Words(read_words(input)?.context("the next one is malformed")?);
    words.check_supported()?;
    ensure!(!words.is_any(STREAMING), "the next command never ends");
    let mut request = Vec::new();
    if !words.0.is_empty() {
        write_request(words.0.iter().map(Vec::as_slice), &mut request);
    }
    Ok(request)
}

fn read_words(input: &mut impl BufRead) -> io::Result<Option<Vec<Vec<u8>>>> {
    if !input.fill_buf()?.starts_with(b"*") {
        let mut line = Vec::new();
        input.read_until(b'\n', &mut line)?;
        return Ok(conf::split(&line).ok());
    }
    let mut decoder = ReplyDecoder::default();
    let word = |value| match value {
        Value::Bulk(word) => Some(word),
        _ => None,
    };
    loop {
        match decoder.read(input)? {
            Ok(None) => {}
            Ok(Some(Value::Array(all))) => return Ok(all.into_iter().map(word).collect()),
            _ => return Ok(None),
        }
    }
}
