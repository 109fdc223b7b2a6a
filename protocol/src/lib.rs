//! RESP: requests in, replies out.
//!
//! ```text
//!   bytes -- request.rs --> Batch of requests ... commands ... Reply -- reply.rs --> bytes
//!            |  small.rs   nearly all of them, by a short way           |
//!            |  inline.rs  lines of words                               |
//!            |  errors.rs  what cannot be read                          |
//!            |  limits.rs  every bound                                  |
//!            +----------------------- number.rs ------------------------+  numbers as text, both ways
//!                                     c_string.rs                          where C ends a text
//!
//!   bytes of a server -- decode.rs --> value.rs                         for whoever asks one
//! ```
//!
//! Architecture invariant: `protocol` knows no command, no socket and no clock. Nothing that a client sends makes it
//! panic, or reserve memory for bytes that have not come.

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
pub use decode::{Malformed, decode};
pub use errors::ProtocolError;
pub use limits::Limits;
pub use reply::{Reply, Reserved, Version, write_request};
pub use request::{Batch, HalfRead, Parser, RequestSpan, Span};
pub use small::peek_argument;
pub use value::Value;
