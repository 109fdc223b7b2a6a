//! Copies the log to the local syslog daemon. libc's `syslog` is not used, because it blocks while the daemon is slow.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use almandine_catalog::params::Params;
use almandine_platform::service::{DatagramSocket, SYSLOG_SOCKET};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::Context;

use super::escaped;

/// Longer messages are truncated. RFC 5424 recommends that receivers accept this many bytes.
pub(super) const MESSAGE_MAX: usize = 2048;

pub(super) struct Syslog {
    /// Not connected, so that messages reach a daemon that starts or restarts later.
    socket: DatagramSocket,
    facility: u8,
    /// `ident[pid]`.
    tag: String,
    message_max: usize,
    /// Number of undelivered messages that have not been reported.
    dropped: AtomicU64,
}

impl Syslog {
    /// Opens the socket for messages of up to `message_max` bytes. Also returns a warning if syslog is unreachable.
    pub(super) fn open(params: &Params, message_max: usize) -> (Option<Self>, Option<String>) {
        let path = Path::new(match params.syslog_socket.as_str() {
            "" => SYSLOG_SOCKET,
            path => path,
        });
        let warning = |error| format!("Cannot reach syslog at {}: {error}", path.display());
        let socket = match DatagramSocket::open(path.as_os_str()) {
            Ok(socket) => socket,
            Err(error) => return (None, Some(warning(error))),
        };
        let syslog = Syslog {
            socket,
            facility: params.syslog_facility as u8,
            tag: format!("{}[{}]", params.syslog_ident, std::process::id()),
            message_max,
            dropped: AtomicU64::new(0),
        };
        (Some(syslog), path.metadata().err().map(warning))
    }

    /// Sends one datagram. The daemon adds the time and the host name.
    pub(super) fn send(&self, level: Level, text: &str) -> io::Result<()> {
        let severity = match level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 5,
            Level::DEBUG => 6,
            Level::TRACE => 7,
        };
        let mut message = format!("<{}>{}: {text}", self.facility * 8 + severity, self.tag);
        if let Some(escaped) = escaped(message.as_bytes()) {
            message = String::from_utf8_lossy(&escaped).into_owned();
        }
        self.socket
            .send(&message[..message.floor_char_boundary(self.message_max)])
    }

    fn report_dropped(&self) {
        let count = self.dropped.swap(0, Ordering::Relaxed);
        if count > 0 {
            let text = format!("Dropped messages while syslog was unavailable count={count}");
            if self.send(Level::WARN, &text).is_err() {
                self.dropped.fetch_add(count, Ordering::Relaxed);
            }
        }
    }
}

impl<S: Subscriber> Layer<S> for Syslog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = String::new();
        let formatted = DefaultFields::new().format_fields(Writer::new(&mut text), event);
        if formatted.is_ok() && self.send(*event.metadata().level(), &text).is_ok() {
            self.report_dropped();
        } else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}
