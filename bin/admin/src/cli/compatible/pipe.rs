//! `--pipe`: loads requests from standard input.

use std::io::{self, BufRead, BufReader, Read};
use std::process::ExitCode;
use std::time::Duration;

use almandine_catalog::params::conf;
use almandine_protocol::write_request;
use anyhow::{Context, Result, ensure};

use super::link::error_text;
use crate::cli::session::next_reply;
use crate::cli::{STREAMING, Words};
use crate::client::Connection;
use crate::output;

/// Fits in the socket buffers, so a write cannot block on a node that waits for its replies to be read.
const WINDOW_BYTES: usize = 32 * 1024;
/// Longer than the line that holds any length.
const LENGTH_LINE_MAX: u64 = 32;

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
    let words = Words(read_words(input)?.context("the next one is malformed or incomplete")?);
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
    let Some(count) = read_length(input, '*')? else {
        return Ok(None);
    };
    (0..count).map(|_| read_bulk(input)).collect()
}

fn read_length(input: &mut impl BufRead, marker: char) -> io::Result<Option<u64>> {
    let mut line = Vec::new();
    input.take(LENGTH_LINE_MAX).read_until(b'\n', &mut line)?;
    let line = String::from_utf8_lossy(&line);
    let digits = line
        .strip_prefix(marker)
        .and_then(|it| it.strip_suffix("\r\n"));
    Ok(digits.and_then(|it| it.parse().ok()))
}

/// Shells and editors trim or change the last line ending of a file, so the input may end without all of it.
fn read_bulk(input: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let Some(length) = read_length(input, '$')? else {
        return Ok(None);
    };
    let mut word = Vec::new();
    input
        .take(length.saturating_add(2))
        .read_to_end(&mut word)?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    let is_complete = matches!(word.get(length..), Some(b"\r\n" | b"\r" | b"\n" | b""));
    word.truncate(length);
    Ok(is_complete.then_some(word))
}
