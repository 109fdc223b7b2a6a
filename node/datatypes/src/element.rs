//! Encodes elements borrowed from storage as RESP replies.

use almandine_protocol::Reply;
use almandine_storage::StrRef;

/// Writes a string, member, field or value as a bulk string.
#[inline]
pub fn bulk(reply: &mut Reply<'_>, element: StrRef<'_>) {
    match element {
        StrRef::Int(n) => reply.bulk_integer(n),
        StrRef::Bytes(bytes) => reply.bulk(bytes),
    }
}

/// Writes an element as a bulk string, or null for `None`.
#[inline]
pub fn bulk_or_null(reply: &mut Reply<'_>, element: Option<StrRef<'_>>) {
    match element {
        Some(element) => bulk(reply, element),
        None => reply.null(),
    }
}
