//! SLOWLOG and COMMANDLOG: slow commands, large requests and large replies.

use std::collections::VecDeque;
use std::time::Duration;

use almandine_catalog::params::Params;
use almandine_catalog::{Args, Command, Description, Flags, Handlers, Secrets};

use super::ExecutedCommand;

/// Replacement for secret arguments.
const REDACTED: &[u8] = b"(redacted)";

/// The type of a command log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Slow,
    LargeRequest,
    LargeReply,
}

/// The three logs.
#[derive(Debug, Default)]
pub struct CommandLog {
    logs: [Log; 3],
    limits: EntryLimits,
}

/// Limits on how much of a request an entry stores.
#[derive(Debug, Clone, Copy, Default)]
struct EntryLimits {
    /// Maximum number of arguments, including the marker for omitted ones.
    arguments: usize,
    /// Maximum bytes per argument.
    bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Increases with every entry in its log and is never reused.
    pub id: u64,
    /// Completion time in Unix seconds.
    pub time_s: i64,
    /// Microseconds or bytes.
    pub value: u64,
    /// The request, truncated and redacted.
    pub args: Vec<Vec<u8>>,
    /// Address of the client.
    pub peer: String,
    /// Name of the client.
    pub name: Vec<u8>,
}

#[derive(Debug, Default)]
struct Log {
    /// Newest first.
    entries: VecDeque<Entry>,
    next_id: u64,
    /// Minimum value to log, or `None` if the log is disabled.
    threshold: Option<u64>,
    length_max: usize,
}

impl Kind {
    /// Parses a COMMANDLOG type name, ignoring case.
    pub fn parse(name: &[u8]) -> Option<Kind> {
        match name.to_ascii_lowercase().as_slice() {
            b"slow" => Some(Kind::Slow),
            b"large-request" => Some(Kind::LargeRequest),
            b"large-reply" => Some(Kind::LargeReply),
            _ => None,
        }
    }
}

impl CommandLog {
    /// Applies new parameters.
    pub fn configure(&mut self, params: &Params) {
        let settings = [
            (params.slowlog_log_slower_than, params.slowlog_max_len),
            (
                params.commandlog_request_larger_than,
                params.commandlog_large_request_max_len,
            ),
            (
                params.commandlog_reply_larger_than,
                params.commandlog_large_reply_max_len,
            ),
        ];
        self.limits = EntryLimits {
            arguments: params.slowlog_entry_max_argc as usize,
            bytes: usize::try_from(params.slowlog_entry_max_string_len).unwrap_or(usize::MAX),
        };
        for (log, (threshold, length_max)) in self.logs.iter_mut().zip(settings) {
            log.length_max = usize::try_from(length_max).unwrap_or(usize::MAX);
            log.threshold = u64::try_from(threshold).ok().filter(|_| log.length_max > 0);
            if log.threshold.is_some() {
                log.entries.truncate(log.length_max);
            }
        }
    }

    /// Whether a command that took this long is logged.
    pub fn is_slow(&self, took: Duration) -> bool {
        self.logs[Kind::Slow as usize].meets_threshold(micros(took))
    }

    /// Adds a finished command to every log whose threshold it reaches.
    pub fn record(&mut self, command: &Description, executed: &ExecutedCommand<'_>) {
        let values = [
            micros(executed.took),
            executed.request_bytes as u64,
            executed.reply_bytes as u64,
        ];
        for (log, value) in self.logs.iter_mut().zip(values) {
            if log.meets_threshold(value) {
                log.push(command, executed, value, self.limits);
            }
        }
    }

    /// The entries of a log, newest first.
    pub fn entries(&self, kind: Kind) -> impl ExactSizeIterator<Item = &Entry> {
        self.logs[kind as usize].entries.iter()
    }

    /// Empties a log without resetting its IDs.
    pub fn reset(&mut self, kind: Kind) {
        self.logs[kind as usize].entries.clear();
    }
}

impl Log {
    fn meets_threshold(&self, value: u64) -> bool {
        self.threshold.is_some_and(|threshold| value >= threshold)
    }

    #[cold]
    fn push(
        &mut self,
        command: &Description,
        executed: &ExecutedCommand<'_>,
        value: u64,
        limits: EntryLimits,
    ) {
        if command.flags.contains(Flags::SKIP_SLOWLOG) {
            return;
        }
        self.add(Entry {
            id: 0,
            time_s: executed.now_ms / 1000,
            value,
            args: limits.shorten(command, executed.args),
            peer: executed.client.peer.clone(),
            name: executed.client.profile().name.clone(),
        });
    }

    /// Inserts `entry` as the newest, with the next ID.
    fn add(&mut self, entry: Entry) {
        let id = self.next_id;
        self.entries.push_front(Entry { id, ..entry });
        self.next_id += 1;
        self.entries.truncate(self.length_max);
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Returns the arguments with secrets redacted.
pub fn without_secrets<'a, H: Handlers>(
    command: &'a Command<H>,
    args: Args<'a>,
) -> impl Iterator<Item = &'a [u8]> {
    (0..args.len()).map(move |i| match is_secret(command, args, i) {
        true => REDACTED,
        false => args.at(i),
    })
}

impl EntryLimits {
    /// Returns the arguments as they are logged: truncated and redacted.
    fn shorten(self, command: &Description, args: Args<'_>) -> Vec<Vec<u8>> {
        let count = match args.len() > self.arguments {
            true => self.arguments.saturating_sub(1),
            false => args.len(),
        };
        let shown = without_secrets(command, args).take(count);
        let mut words: Vec<Vec<u8>> = shown.map(|arg| self.shorten_one(arg)).collect();
        if count < args.len() {
            let more = args.len() - count;
            words.push(format!("... ({more} more arguments)").into_bytes());
        }
        words
    }

    fn shorten_one(self, arg: &[u8]) -> Vec<u8> {
        let Some(more) = arg.len().checked_sub(self.bytes).filter(|more| *more > 0) else {
            return arg.to_vec();
        };
        let mut word = arg[..self.bytes].to_vec();
        word.extend_from_slice(format!("... ({more} more bytes)").as_bytes());
        word
    }
}

/// Returns whether argument `i` is a credential.
fn is_secret<H: Handlers>(command: &Command<H>, args: Args<'_>, i: usize) -> bool {
    let follows = |word: &str, by: usize| args.is(i.wrapping_sub(by), word);
    match command.secrets {
        Secrets::None => false,
        Secrets::All => i > 0,
        Secrets::AfterSubcommand => i > 1,
        Secrets::AfterAuth => follows("auth", 1) || follows("auth", 2),
        Secrets::MigrateAuth => follows("auth", 1) || follows("auth2", 1) || follows("auth2", 2),
        Secrets::ParameterValues => {
            let is_value = i > 2 && i % 2 == 1;
            is_value && Params::find(args.at(i - 1)).is_some_and(|(param, _)| param.is_secret)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use almandine_protocol::Span;

    use super::*;
    use crate::clients::{Client, Identity};
    use crate::commands::table;

    fn client() -> Arc<Client> {
        let identity = Identity {
            id: 1,
            peer: "127.0.0.1:5".into(),
            local: "127.0.0.1:6".into(),
            fd: 3,
            worker: 0,
        };
        let client = Client::new(identity, None);
        client.profile().name = b"bob".to_vec();
        Arc::new(client)
    }

    /// Runs `test` with the request made of these words.
    fn with_request<T>(words: &[Vec<u8>], test: impl FnOnce(Args<'_>) -> T) -> T {
        let (mut buffer, mut spans) = (Vec::new(), Vec::new());
        for word in words {
            let start = buffer.len() as u32;
            buffer.extend_from_slice(word);
            let end = buffer.len() as u32;
            spans.push(Span { start, end });
        }
        test(Args::new(&buffer, &spans))
    }

    fn words(line: &str) -> Vec<Vec<u8>> {
        line.split(' ')
            .map(|word| word.as_bytes().to_vec())
            .collect()
    }

    fn shortened(words: &[Vec<u8>]) -> Vec<String> {
        with_request(words, |args| {
            let id = table::index().resolve(args).expect("command exists");
            let limits = EntryLimits {
                arguments: 32,
                bytes: 128,
            };
            let words = limits.shorten(&table::index()[id], args).into_iter();
            words
                .map(|word| String::from_utf8(word).expect("argument is UTF-8"))
                .collect()
        })
    }

    /// Returns a log after one `GET k` for each duration in `times` (microseconds).
    fn log_after(params: &Params, times: &[u64]) -> CommandLog {
        let (mut log, client) = (CommandLog::default(), client());
        log.configure(params);
        with_request(&words("get k"), |args| {
            for time in times {
                let id = table::index().find(b"get").expect("GET exists");
                log.record(
                    &table::index()[id],
                    &ExecutedCommand {
                        db: 0,
                        id,
                        args,
                        client: &client,
                        took: Duration::from_micros(*time),
                        request_bytes: 20,
                        reply_bytes: 5,
                        now_ms: 1_000_000_000_999,
                    },
                );
            }
        });
        log
    }

    #[test]
    fn the_newest_slow_commands_are_kept_newest_first() {
        let params = Params {
            slowlog_log_slower_than: 100,
            slowlog_max_len: 2,
            ..Params::default()
        };
        let log = log_after(&params, &[99, 100, 5, 200, 300]);
        let entries: Vec<_> = log.entries(Kind::Slow).collect();
        assert_eq!(entries.len(), 2);
        assert_eq!((entries[0].id, entries[0].value), (2, 300));
        assert_eq!((entries[1].id, entries[1].value), (1, 200));
        assert_eq!(entries[0].time_s, 1_000_000_000);
        assert_eq!(entries[0].args, [b"get".to_vec(), b"k".to_vec()]);
        assert_eq!(entries[0].peer, "127.0.0.1:5");
        assert_eq!(entries[0].name, b"bob");
        assert_eq!(log.entries(Kind::LargeReply).len(), 0);
    }

    #[test]
    fn sizes_are_logged_separately() {
        let params = Params {
            slowlog_log_slower_than: -1,
            commandlog_request_larger_than: 20,
            commandlog_reply_larger_than: 6,
            ..Params::default()
        };
        let log = log_after(&params, &[1_000_000]);
        assert_eq!(log.entries(Kind::Slow).len(), 0);
        assert_eq!(log.entries(Kind::LargeReply).len(), 0);
        let entry = log
            .entries(Kind::LargeRequest)
            .next()
            .expect("request was logged");
        assert_eq!((entry.id, entry.value), (0, 20));
    }

    #[test]
    fn lower_max_len_truncates_and_ids_survive_reset() {
        let mut params = Params {
            slowlog_log_slower_than: 0,
            ..Params::default()
        };
        let mut log = log_after(&params, &[1, 2, 3]);
        params.slowlog_max_len = 1;
        log.configure(&params);
        assert_eq!(
            log.entries(Kind::Slow).next().map(|entry| entry.id),
            Some(2)
        );
        assert_eq!(log.entries(Kind::Slow).len(), 1);
        log.reset(Kind::Slow);
        assert_eq!(log.entries(Kind::Slow).len(), 0);
        assert_eq!(log.logs[0].next_id, 3);
    }

    #[test]
    fn a_length_of_zero_switches_a_log_off() {
        let params = Params {
            slowlog_log_slower_than: 0,
            slowlog_max_len: 0,
            ..Params::default()
        };
        assert_eq!(log_after(&params, &[5]).entries(Kind::Slow).len(), 0);
    }

    #[test]
    fn truncates_long_arguments_and_requests() {
        let long = vec![b'x'; 130];
        let logged = shortened(&[b"set".to_vec(), b"k".to_vec(), long]);
        assert_eq!(logged[2], format!("{}... (2 more bytes)", "x".repeat(128)));
        let exact = shortened(&[b"set".to_vec(), b"k".to_vec(), vec![b'x'; 128]]);
        assert_eq!(exact[2].len(), 128);
        let many: Vec<_> = words("rpush l")
            .into_iter()
            .chain((0..31).map(|n| format!("{n}").into_bytes()))
            .collect();
        let logged = shortened(&many);
        assert_eq!(
            (logged.len(), logged[31].as_str()),
            (32, "... (2 more arguments)")
        );
        assert_eq!(shortened(&many[..32])[31], "29");
    }

    #[test]
    fn passwords_are_not_logged() {
        let redacted = |line: &str| shortened(&words(line)).join(" ");
        assert_eq!(redacted("auth user secret"), "auth (redacted) (redacted)");
        assert_eq!(
            redacted("hello 3 AUTH user secret setname x"),
            "hello 3 AUTH (redacted) (redacted) setname x"
        );
        assert_eq!(
            redacted("config set maxmemory 5 RequirePass secret"),
            "config set maxmemory 5 RequirePass (redacted)"
        );
        assert_eq!(
            redacted("migrate h 1 k 0 9 AUTH secret keys"),
            "migrate h 1 k 0 9 AUTH (redacted) keys"
        );
        assert_eq!(
            redacted("migrate h 1 k 0 9 auth2 user secret copy"),
            "migrate h 1 k 0 9 auth2 (redacted) (redacted) copy"
        );
        assert_eq!(
            redacted("acl setuser bob on >secret"),
            "acl setuser (redacted) (redacted) (redacted)"
        );
    }
}
