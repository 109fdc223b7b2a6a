//! A client that never retries or reconnects, and shows each reply as one line.

use std::net::SocketAddr;

use almandine_tests::resp::{Client, Value, encode_request};
use almandine_tests::transcript::words;

use super::TIMEOUT;

pub(crate) struct Connection {
    pub(super) client: Client,
}

impl Connection {
    #[track_caller]
    pub(crate) fn open(address: SocketAddr) -> Connection {
        let mut client = Client::connect(address).expect("the port is open");
        client.timeout(TIMEOUT);
        Connection { client }
    }

    /// Runs requests that must succeed.
    #[track_caller]
    pub(crate) fn after(mut self, lines: &[&str]) -> Connection {
        for line in lines {
            let reply = self.call(line);
            assert!(!reply.starts_with('-'), "{line}: {reply}");
        }
        self
    }

    /// Sends a request that is quoted as in a transcript.
    #[track_caller]
    pub(crate) fn send(&mut self, line: &str) {
        self.client.send(&split(line)).expect(line);
    }

    /// Sends a pipeline in one packet.
    #[track_caller]
    pub(crate) fn send_together(&mut self, lines: &[&str]) {
        let mut bytes = Vec::new();
        lines
            .iter()
            .for_each(|line| encode_request(&split(line), &mut bytes));
        self.client.send_raw(&bytes).expect("an open connection");
    }

    #[track_caller]
    pub(crate) fn receive(&mut self) -> String {
        show(&self.client.receive().expect("a reply or a message"))
    }

    #[track_caller]
    pub(crate) fn value(&mut self, line: &str) -> Value {
        self.client.call(&split(line)).expect(line)
    }

    #[track_caller]
    pub(crate) fn call(&mut self, line: &str) -> String {
        show(&self.value(line))
    }

    #[track_caller]
    pub(crate) fn pipeline(&mut self, lines: &[String]) -> Vec<Value> {
        let requests: Vec<_> = lines.iter().map(|line| split(line)).collect();
        self.client
            .pipeline(&requests)
            .expect("replies to a pipeline")
    }

    #[track_caller]
    pub(crate) fn check(&mut self, line: &str, expected: &str) {
        assert_eq!(self.call(line), expected, "{line}");
    }

    #[track_caller]
    pub(crate) fn check_contains(&mut self, line: &str, part: &str) {
        let reply = self.call(line);
        assert!(reply.contains(part), "{line}: no {part:?} in {reply}");
    }

    /// Checks that the server closes the connection without sending anything more.
    #[track_caller]
    pub(crate) fn check_closed(&mut self) {
        let rest = self.client.until_closed().expect("the connection closes");
        assert_eq!(show(&Value::Array(rest)), "[]");
    }

    /// Runs a command like SCAN. Returns the next cursor and the elements.
    #[track_caller]
    pub(crate) fn page(&mut self, command: &str, cursor: u64) -> (u64, Vec<String>) {
        let reply = self.value(&format!("{command} {cursor} COUNT 50"));
        let Some([next, Value::Array(elements)]) = &reply
            .clone()
            .elements()
            .and_then(|parts| <[Value; 2]>::try_from(parts).ok())
        else {
            panic!("{command} {cursor}: {}", show(&reply));
        };
        let next = show(next).parse().expect("a cursor is an integer");
        (next, elements.iter().map(show).collect())
    }

    /// Returns the elements of all pages from `cursor` on.
    #[track_caller]
    pub(crate) fn scan(&mut self, command: &str, mut cursor: u64) -> Vec<String> {
        let mut found = Vec::new();
        loop {
            let (next, elements) = self.page(command, cursor);
            found.extend(elements);
            if next == 0 {
                return found;
            }
            cursor = next;
        }
    }
}

fn split(line: &str) -> Vec<Vec<u8>> {
    words::split(line).expect("a valid command line")
}

/// Formats a reply like `[OK, 1, nil, -ERR text]`. A push starts with `>`.
pub(super) fn show(value: &Value) -> String {
    let list = |elements: &[Value]| elements.iter().map(show).collect::<Vec<_>>().join(", ");
    match value {
        Value::Error(text) => format!("-{}", String::from_utf8_lossy(text)),
        Value::Integer(number) => number.to_string(),
        Value::Array(elements) => format!("[{}]", list(elements)),
        Value::Push(elements) => format!(">[{}]", list(elements)),
        _ if value.is_null() => "nil".to_owned(),
        _ => value.text().unwrap_or_else(|| format!("{value:?}")),
    }
}
