//! Runs a section of a transcript (a file of requests and expected replies) against a server.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use super::file::{Action, Section};
use super::reply_text::{Comparison, ReplyText};
use super::words;
use crate::process::{wait_for, wait_until};
use crate::resp::{Client, ClientError, Protocol, info_field};

/// How long a reply may take. On a busy virtual machine, the pages of a string of 512 MB alone can take half a minute.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the server may take to notice that a client has connected, blocked or left.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(15);

/// A reply that is not the expected one.
#[derive(Debug)]
pub struct Mismatch {
    /// Line of the request or of the expectation in the file, from 1.
    pub line: usize,
    /// The client's last request.
    pub request: String,
    pub expected: Vec<String>,
    pub actual: Vec<String>,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  line {}: > {}", self.line, shortened(&self.request))?;
        for line in &self.expected {
            writeln!(f, "    expected {}", shortened(line))?;
        }
        for line in &self.actual {
            writeln!(f, "    received {}", shortened(line))?;
        }
        Ok(())
    }
}

/// Longer lines are truncated in messages.
const SHOWN_MAX: usize = 400;

fn shortened(line: &str) -> String {
    match line.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}... ({} bytes)", &line[..end], line.len()),
        None => line.to_owned(),
    }
}

/// The server's reply for one step.
pub(super) struct StepReply {
    /// Index of the step.
    pub(super) step: usize,
    pub(super) reply_text: ReplyText,
    /// Further replies already received for a request without an expectation.
    pub(super) extra: Vec<ReplyText>,
    pub(super) accepted: bool,
}

/// The replies collected while running a section.
pub(super) struct SectionResult {
    /// One per expectation and, with `record_all`, one per request without an expectation.
    pub(super) replies: Vec<StepReply>,
    /// Replies still unread at the end of the section.
    pub(super) leftovers: Vec<Mismatch>,
}

/// Flushes the server and runs `section`. With `record_all`, also reads the replies to requests that have no
/// expectation.
pub(super) fn run_section(
    section: &Section,
    protocol: Protocol,
    server: SocketAddr,
    record_all: bool,
) -> Result<SectionResult, ClientError> {
    let mut session = Session {
        server,
        protocol,
        control: Client::connect(server)?,
        clients: BTreeMap::new(),
    };
    session.control.timeout(REPLY_TIMEOUT);
    session.control.call(&["FLUSHALL"])?;
    let connected = session.info_number("connected_clients");
    let mut replies = Vec::new();
    for (at, step) in section.steps.iter().enumerate() {
        match &step.action {
            Action::Send(request) => {
                let next = section.steps.get(at + 1);
                let deferred = next.is_none_or(|next| {
                    next.client != step.client || matches!(next.action, Action::Send(_))
                });
                let lacks_expectation = record_all && !section.has_expectation(at);
                session.send(&step.client, request, deferred && !lacks_expectation)?;
                if lacks_expectation {
                    replies.push(StepReply {
                        step: at,
                        reply_text: session.receive(&step.client)?,
                        extra: session.drain(&step.client)?,
                        accepted: false,
                    });
                }
            }
            Action::Expect {
                reply_text: expected,
                comparison,
                ..
            } => {
                let reply_text = session.receive_expected(&step.client, expected)?;
                let accepted = expected.accepts(&reply_text, *comparison);
                replies.push(StepReply {
                    step: at,
                    reply_text,
                    extra: Vec::new(),
                    accepted,
                });
            }
        }
    }
    let leftovers = session.leftovers(section);
    session.close(connected);
    Ok(SectionResult { replies, leftovers })
}

impl Section {
    /// Flushes the server at `address`, runs the section there, and returns the mismatches.
    pub fn check(
        &self,
        protocol: Protocol,
        address: SocketAddr,
    ) -> Result<Vec<Mismatch>, ClientError> {
        run_section(self, protocol, address, false).map(|result| mismatches(self, result))
    }

    /// Returns the requests of all clients, quoted as in the file.
    pub fn requests(&self) -> impl Iterator<Item = String> {
        self.steps.iter().filter_map(|step| match &step.action {
            Action::Send(request) => Some(words::join(request)),
            Action::Expect { .. } => None,
        })
    }
}

/// Returns the mismatches in `result`.
fn mismatches(section: &Section, result: SectionResult) -> Vec<Mismatch> {
    let mut found = Vec::new();
    for reply in result.replies.iter().filter(|reply| !reply.accepted) {
        let step = &section.steps[reply.step];
        let expected = match &step.action {
            Action::Expect {
                reply_text,
                comparison,
                ..
            } => marked(reply_text.lines(), *comparison),
            Action::Send(_) => Vec::new(),
        };
        found.push(Mismatch {
            line: step.line + 1,
            request: last_request(section, reply.step),
            expected,
            actual: reply.reply_text.lines(),
        });
    }
    found.extend(result.leftovers);
    found
}

fn marked(mut lines: Vec<String>, comparison: Comparison) -> Vec<String> {
    let mark = match comparison {
        Comparison::Exact => return lines,
        Comparison::AnyOrder(_) => " (in any order)",
        Comparison::Pattern => " (a pattern)",
    };
    if let Some(first) = lines.first_mut() {
        first.push_str(mark);
    }
    lines
}

fn last_request(section: &Section, at: usize) -> String {
    let client = &section.steps[at].client;
    let mut before = section.steps[..=at].iter().rev();
    before
        .find_map(|step| match &step.action {
            Action::Send(request) if step.client == *client => Some(words::join(request)),
            _ => None,
        })
        .unwrap_or_default()
}

/// The clients of a section.
struct Session {
    server: SocketAddr,
    protocol: Protocol,
    /// Flushes the server and queries its state; not part of the transcript.
    control: Client,
    clients: BTreeMap<String, Connection>,
}

struct Connection {
    client: Client,
    protocol: Protocol,
    /// The protocol requested by a pending HELLO or RESET.
    requested_protocol: Option<Protocol>,
}

impl Session {
    fn connection(&mut self, name: &str) -> Result<&mut Connection, ClientError> {
        if !self.clients.contains_key(name) {
            let mut client = Client::connect_with(self.server, self.protocol)?;
            client.timeout(REPLY_TIMEOUT);
            let connection = Connection {
                client,
                protocol: self.protocol,
                requested_protocol: None,
            };
            self.clients.insert(name.to_owned(), connection);
        }
        self.clients.get_mut(name).ok_or(ClientError::Closed)
    }

    /// Sends a request. If the reply is `deferred` (not read by the next step), waits until the server has replied or
    /// blocked the client, so that requests execute in file order.
    fn send(&mut self, name: &str, request: &[Vec<u8>], deferred: bool) -> Result<(), ClientError> {
        let blocked_before = match deferred {
            true => self.info_number("blocked_clients"),
            false => 0,
        };
        let request = &self.expand_placeholders(request)?;
        let connection = self.connection(name)?;
        connection.requested_protocol = requested_protocol(request, connection.protocol);
        // A server that has closed the connection is seen when the reply is awaited.
        match connection.client.send(request) {
            Ok(()) | Err(ClientError::Closed) => {}
            Err(other) => return Err(other),
        }
        if !deferred {
            return Ok(());
        }
        let is_processed = wait_until(NOTICE_TIMEOUT, || {
            let has_input = |connection: &mut Connection| connection.client.is_readable();
            self.clients.get_mut(name).is_none_or(has_input)
                || self.info_number("blocked_clients") > blocked_before
        });
        is_processed.then_some(()).ok_or(ClientError::TimedOut)
    }

    /// Replaces `@id:b`, `@addr:b` and `@laddr:b` with the server's values for client `b`.
    fn expand_placeholders(&mut self, request: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, ClientError> {
        let mut words = Vec::with_capacity(request.len());
        for word in request {
            words.push(match std::str::from_utf8(word).ok().and_then(placeholder) {
                Some((field, name)) => self.client_field(field, name)?.into_bytes(),
                None => word.clone(),
            });
        }
        Ok(words)
    }

    /// Returns a CLIENT LIST field of client `name`, found by its address. Retries, because the server may not have
    /// accepted the connection yet.
    fn client_field(&mut self, field: &str, name: &str) -> Result<String, ClientError> {
        let address = format!(" addr={} ", self.connection(name)?.client.local_address()?);
        let find = || {
            let list = self.control.call(&["CLIENT", "LIST"]);
            let list = match list {
                Ok(list) => list.text().unwrap_or_default(),
                Err(error) => return Some(Err(error)),
            };
            let line = list.lines().find(|line| line.contains(&address));
            let mut fields = line.unwrap_or_default().split(' ');
            let value = fields.find_map(|f| f.strip_prefix(field)?.strip_prefix('='));
            Some(Ok(value?.to_owned()))
        };
        wait_for(NOTICE_TIMEOUT, find).unwrap_or(Err(ClientError::TimedOut))
    }

    /// Reads the next reply, unless `expected` is `(no-reply)`.
    fn receive_expected(
        &mut self,
        name: &str,
        expected: &ReplyText,
    ) -> Result<ReplyText, ClientError> {
        if *expected != ReplyText::word(NO_REPLY) {
            return self.receive(name);
        }
        // If a reply does arrive, it fails the next expectation or is reported as a leftover.
        Ok(ReplyText::word(NO_REPLY))
    }

    fn receive(&mut self, name: &str) -> Result<ReplyText, ClientError> {
        let connection = self.connection(name)?;
        let value = match connection.client.receive() {
            Ok(value) => value,
            Err(ClientError::Closed) => return Ok(ReplyText::word(CLOSED)),
            Err(ClientError::TimedOut) => return Ok(ReplyText::word("(no reply in time)")),
            Err(other) => return Err(other),
        };
        if let Some(protocol) = connection.requested_protocol.take()
            && !value.is_error()
        {
            connection.protocol = protocol;
        }
        Ok(ReplyText::of(&value, connection.protocol))
    }

    /// Returns the replies that have already arrived.
    fn drain(&mut self, name: &str) -> Result<Vec<ReplyText>, ClientError> {
        let connection = self.connection(name)?;
        let mut replies = Vec::new();
        while let Ok(Some(value)) = connection.client.receive_now() {
            replies.push(ReplyText::of(&value, connection.protocol));
        }
        Ok(replies)
    }

    /// Returns a mismatch for each unread reply.
    fn leftovers(&mut self, section: &Section) -> Vec<Mismatch> {
        let mut found = Vec::new();
        for (name, connection) in &mut self.clients {
            while let Ok(Some(value)) = connection.client.receive_now() {
                found.push(Mismatch {
                    line: section.span.1,
                    request: format!("(the end of the section, client {name:?})"),
                    expected: vec!["nothing more".to_owned()],
                    actual: ReplyText::of(&value, connection.protocol).lines(),
                });
            }
        }
        found
    }

    /// Closes all connections. If there were several, waits until the server notices, so that no blocked client leaks
    /// into the next section.
    fn close(&mut self, connected: i64) {
        let several = self.clients.len() > 1;
        self.clients.clear();
        if several {
            wait_until(NOTICE_TIMEOUT, || {
                self.info_number("connected_clients") <= connected
            });
        }
    }

    /// Returns a numeric field of INFO clients, or 0 if it is unavailable.
    fn info_number(&mut self, field: &str) -> i64 {
        let info = self.control.call(&["INFO", "clients"]);
        let text = info.ok().and_then(|info| info.text()).unwrap_or_default();
        let value = info_field(&text, field);
        value.and_then(|value| value.parse().ok()).unwrap_or(0)
    }
}

/// `@id:b` is the field `id` of client `b`; `@id:` that of the client without a name.
fn placeholder(word: &str) -> Option<(&str, &str)> {
    let (field, name) = word.strip_prefix('@')?.split_once(':')?;
    matches!(field, "id" | "addr" | "laddr").then_some((field, name))
}

/// The expectation that the server closes the connection.
const CLOSED: &str = "(closed)";
/// The expectation that a request gets no reply.
const NO_REPLY: &str = "(no-reply)";

fn requested_protocol(request: &[Vec<u8>], current: Protocol) -> Option<Protocol> {
    let is = |at: usize, word: &str| {
        request
            .get(at)
            .is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    };
    match () {
        () if is(0, "RESET") => Some(Protocol::Resp2),
        () if !is(0, "HELLO") => None,
        () if is(1, "2") => Some(Protocol::Resp2),
        () if is(1, "3") => Some(Protocol::Resp3),
        () => Some(current),
    }
}

/// Whether `error` may mean that the server has died.
pub(super) fn is_disconnect(error: &ClientError) -> bool {
    matches!(error, ClientError::Closed | ClientError::Io(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_name_a_field_and_a_client() {
        assert_eq!(placeholder("@id:b"), Some(("id", "b")));
        assert_eq!(placeholder("@laddr:"), Some(("laddr", "")));
        for other in ["@id", "id:b", "@name:b", "user@addr:b"] {
            assert_eq!(placeholder(other), None, "{other}");
        }
    }

    #[test]
    fn hello_and_reset_change_the_protocol() {
        let request = |line: &str| words::split(line).expect("valid command line");
        let after = |line: &str| requested_protocol(&request(line), Protocol::Resp2);
        assert_eq!(after("hello 3 SETNAME x"), Some(Protocol::Resp3));
        assert_eq!(after("HELLO"), Some(Protocol::Resp2));
        assert_eq!(after("reset"), Some(Protocol::Resp2));
        assert_eq!(after("GET hello"), None);
    }
}
