//! The INFO text format: titles, CRLF-terminated `name:value` lines, and a blank line between sections.

use std::fmt::Write;

use crate::report::fields::{Fields, Value};

/// Builds the text of an INFO reply.
#[derive(Debug, Default)]
pub(crate) struct Text(String);

impl Text {
    pub(crate) fn start_section(&mut self, title: &str) {
        if !self.0.is_empty() {
            self.0.push_str("\r\n");
        }
        write!(self.0, "# {title}\r\n").expect("writing to a String cannot fail");
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl Fields for Text {
    fn field(&mut self, name: &str, value: Value<'_>) {
        write!(self.0, "{name}:{value}\r\n").expect("writing to a String cannot fail");
    }
}
