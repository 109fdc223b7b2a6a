//! RESP parsing and encoding.
//!
//! ```text
//!   bytes -- request.rs --> Batch of requests ... commands ... Reply -- reply.rs --> bytes
//!            |  small.rs   fast path for small requests                 |
//!            |  inline.rs  inline requests                              |
//!            |  errors.rs  protocol errors                              |
//!            |  limits.rs  size limits                                  |
//!            +----------------------- number/ --------------------------+  number parsing and formatting
//!                                     c_string.rs                          NUL termination as in C
//!
//!   bytes from a server -- decode.rs --> value.rs                       client-side reply decoding
//! ```
//!
//! Architecture invariant: `protocol` knows no command, no socket and no clock. No client input makes it panic, or
//! allocate memory for bytes that have not arrived.

mod c_string;
mod decode;
pub mod errors;
mod inline;
pub mod limits;
pub mod number;
pub mod quoting;
pub mod reply;
pub mod request;
mod small;
mod value;

pub use c_string::before_nul;
pub use decode::{Malformed, ReplyDecoder, decode};
pub use errors::ProtocolError;
pub use limits::Limits;
pub use reply::{Reply, Reserved, Version, write_request};
pub use request::{Batch, Parser, PartialArgument, RequestSpan, Span};
pub use small::peek_argument;
pub use value::Value;

/// Splits the `name:value` lines of a reply such as INFO.
pub fn info_fields(info: &str) -> impl Iterator<Item = (&str, &str)> {
    info.lines().filter_map(|line| line.split_once(':'))
}

/// Returns the value of one of the [`info_fields`].
pub fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info_fields(info).find_map(|(found, value)| (found == name).then_some(value))
}
