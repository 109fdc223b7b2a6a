//! Encodes HTTP responses, including security headers for browsers.

use std::fmt::Write;
use std::time::SystemTime;

/// An HTTP response.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: Status,
    pub(super) content_type: &'static str,
    /// Content-Security-Policy.
    pub(super) policy: &'static str,
    /// Additional header lines, without CRLF.
    pub(super) extra_headers: &'static [&'static str],
    pub(super) body: String,
}

/// A status code and its reason phrase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Status(u16, &'static str);

impl Status {
    pub(super) const OK: Status = Status(200, "OK");
    pub(super) const BAD_REQUEST: Status = Status(400, "Bad Request");
    pub(super) const UNAUTHORIZED: Status = Status(401, "Unauthorized");
    pub(super) const FORBIDDEN: Status = Status(403, "Forbidden");
    pub(super) const NOT_FOUND: Status = Status(404, "Not Found");
    pub(super) const METHOD_NOT_ALLOWED: Status = Status(405, "Method Not Allowed");
    pub(super) const REQUEST_TIMEOUT: Status = Status(408, "Request Timeout");
    pub(super) const CONTENT_TOO_LARGE: Status = Status(413, "Content Too Large");
    pub(super) const MISDIRECTED: Status = Status(421, "Misdirected Request");
    pub(super) const HEAD_TOO_LARGE: Status = Status(431, "Request Header Fields Too Large");
    pub(super) const UNAVAILABLE: Status = Status(503, "Service Unavailable");
}

/// The default Content-Security-Policy, which forbids all subresources and framing.
const DEFAULT_POLICY: &str = "default-src 'none'; frame-ancestors 'none'";

impl Response {
    /// Creates a one-line plain text response.
    pub(super) fn line(status: Status, line: &str) -> Response {
        Response::text(status, "text/plain; charset=utf-8", format!("{line}\n"))
    }

    pub(super) fn text(status: Status, content_type: &'static str, body: String) -> Response {
        Response {
            status,
            content_type,
            policy: DEFAULT_POLICY,
            extra_headers: &[],
            body,
        }
    }

    /// Encodes the response, omitting the body for a HEAD request.
    pub(super) fn encode(&self, is_head: bool, keep_alive: bool) -> Vec<u8> {
        let Status(code, reason) = self.status;
        let connection = if keep_alive { "keep-alive" } else { "close" };
        let date = httpdate::fmt_http_date(SystemTime::now());
        let mut text = format!(
            "HTTP/1.1 {code} {reason}\r\nDate: {date}\r\nConnection: {connection}\r\nContent-Type: {}\r\n\
             Content-Length: {}\r\nContent-Security-Policy: {}\r\nX-Content-Type-Options: nosniff\r\n\
             Referrer-Policy: no-referrer\r\nCache-Control: no-store\r\n",
            self.content_type,
            self.body.len(),
            self.policy,
        );
        for line in self.extra_headers {
            write!(text, "{line}\r\n").expect("writing to a String cannot fail");
        }
        text.push_str("\r\n");
        if !is_head {
            text.push_str(&self.body);
        }
        text.into_bytes()
    }
}
