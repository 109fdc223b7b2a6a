//! RESP client types and helpers for tests.

pub use almandine_probe::{Client, ClientError};
pub use almandine_protocol::{Malformed, Value, Version as Protocol, decode, info_field};

/// Writes `args` as a request, the way clients do.
pub fn encode_request<A: AsRef<[u8]>>(args: &[A], out: &mut Vec<u8>) {
    almandine_protocol::write_request(args.iter().map(AsRef::as_ref), out);
}
