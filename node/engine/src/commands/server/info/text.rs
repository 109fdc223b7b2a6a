//! The INFO text format: titles, CRLF-terminated `name:value` lines, and a blank line between sections.

use std::fmt::Write;

use crate::report::fields::{Fields, Value};

/// Enough for the default sections.
const INITIAL_BYTES: usize = 8192;

/// Builds the text of an INFO reply.
#[derive(Debug)]
pub struct Text(String);

impl Default for Text {
    fn default() -> Self {
        Text(String::with_capacity(INITIAL_BYTES))
    }
}

impl Text {
    pub fn start_section(&mut self, title: &str) {
        if !self.0.is_empty() {
            self.0.push_str("\r\n");
        }

        self.0.extend(["# ", title, "\r\n"]);
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl Fields for Text {
    fn field(&mut self, name: &str, value: Value<'_>) {
        self.0.push_str(name);
        if let Value::Count(0) = value {
            return self.0.push_str(":0\r\n");
        }
        self.0.push(':');
        // Nearly all fields are counts or texts, for which `write!` is slow.
        match value {
            Value::Count(number) => self.0.push_str(itoa::Buffer::new().format(number)),
            Value::Text(text) => self.0.push_str(text),
            _ => write!(self.0, "{value}").expect("writing to a String cannot fail"),
        }
        self.0.push_str("\r\n");
    }
}
