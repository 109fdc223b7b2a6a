//! Transcript tests: requests and expected replies, stored as text files.
//!
//! ```text
//!   words.rs    a redis-cli line <-> arguments
//!   reply_text.rs  a reply as indented lines; exact, unordered and pattern comparison
//!   file.rs     a file -> sections -> steps
//!   session.rs  runs a section against a server
//!   rewrite.rs  writes the server's replies back into the file
//!   suite.rs    runs many files against one server
//! ```
//!
//! # The format
//!
//! A transcript, `COMMAND.conv` in a folder of `tests/transcripts`, lists requests and their expected replies. It runs in RESP2 and
//! RESP3, against Almandine and each peer. A container command such as CONFIG has one file, or one per subcommand.
//!
//! ```text
//! # Lines with # and empty lines are comments, except these headers:
//! # since 7.2
//! # differs redis-7.0: a written reason
//!
//! # resp2
//! > SET greeting "hello world"
//! < +OK
//! > LRANGE greeting 0 -1
//! < -WRONGTYPE Operation against a key holding the wrong kind of value
//! > ZADD z 1 a 2.5 b
//! < :2
//! > ZRANGE z 0 -1 WITHSCORES
//! < *4
//! <   "a"
//! <   "1"
//! <   "b"
//! <   "2.5"
//!
//! # resp3
//! > ZADD z 1 a
//! < :1
//! > ZRANGE z 0 -1 WITHSCORES
//! < *1
//! <   *2
//! <     "a"
//! <     ,1
//! ```
//!
//! **Sections** start with `# resp2` or `# resp3` and an optional title: `# resp2: a title`. Each gets a FLUSHALL and
//! new connections, which send `HELLO 3` in RESP3. A `# resp2` section also runs in RESP3, unless a `# resp3` section
//! has the same title or both are untitled. Expected replies are not converted between the protocols.
//!
//! **Requests** (`>`) are quoted as in redis-cli: `"a b"`, `"\x00\n"`, `'a b'`. In addition, `"x"*1000` repeats a
//! string, in requests and in replies.
//!
//! **Replies** (`<`) indent the elements of an aggregate by two more spaces:
//!
//! | text | reply |
//! |---|---|
//! | `+OK` `-ERR text` `:1` | simple string, error, integer |
//! | `"text"` | bulk string, escaped as in requests |
//! | `*2` `~2` `>2` and 2 elements | array, set, push |
//! | `%2` and 2 keys and values in turn | map |
//! | `\|1`, 1 key and value, and the reply | attribute |
//! | `(nil)` `(nil-array)` | null, null array of RESP2 |
//! | `,1.5` `#t` `(123` `=txt:text` `!"ERR text"` | double, boolean, big number, verbatim string, bulk error |
//! | `(closed)` `(no-reply)` | the server closes the connection; a request that is not answered (CLIENT REPLY OFF) |
//!
//! Write trailing spaces in an error as `\x20`, so that editors keep them.
//!
//! **Comparison.** The marker on a reply's first line selects how it is compared:
//!
//! | marker | meaning |
//! |---|---|
//! | `< ` | byte for byte |
//! | `<~ ` | the elements of every aggregate in any order (the pairs of a map stay pairs) |
//! | `<~2 ` | the same, but elements stay in pairs: HGETALL and WITHSCORES in RESP2 |
//! | `<? ` | a pattern: `{any}` some characters, `{int}` an integer, `{num}` a number, `{hex}` hex digits; a last line `...` matches the rest (needed after `*{int}`) |
//!
//! **Several replies** to one request, as for `SUBSCRIBE a b`, follow each other. Every request needs a reply line, and
//! an unexpected reply fails the section.
//!
//! **Several clients.** `b> CMD` and `b< reply` belong to client `b`, which connects at its first request and is
//! distinct from the unnamed client. If a request is not directly followed by its reply, the transcript continues once
//! the server has blocked the client or replied, and reads the reply at its `b<` line. In a request, `@id:b`, `@addr:b`
//! and `@laddr:b` expand to that client's ID and addresses; `@id:` refers to the unnamed client.
//!
//! **Server differences.** `# since 7.2` skips older servers. `# differs SERVER: reason` skips one version
//! (`redis-7.0`, `redis-8.10`, `valkey-9.1`) or a family (`redis`, `valkey`). Before the first section these headers
//! apply to the file, and otherwise to their section. Keep the differing requests in a separate section.
//! `# module ReJSON` skips the peers that have not loaded that module. To compare with Redis Stack, pass `--server` a
//! script that starts it with its modules.
//!
//! **Confirmed sections.** No peer in CI has those modules. `--confirm` therefore adds `# confirmed SERVER` to each
//! section whose replies the given peer matches. Almandine's replies never update such a section.
//!
//! The files in `transcripts/access` cover classes of published vulnerabilities instead of commands: key extraction,
//! revoked permissions and malformed rules.

mod file;
mod reply_text;
mod rewrite;
mod session;
mod suite;
pub mod words;

pub use file::{ParseError, Section, Transcript};
pub use reply_text::ReplyText;
pub use rewrite::rewritten;
pub use session::Mismatch;
pub use suite::{Report, Runner, directory, find_transcripts, selected_files};
