//! Encodes stream entries and IDs as replies.

use almandine_protocol::Reply;
use almandine_protocol::number::Itoa;
use almandine_storage::types::stream::{Entry, Id};

use crate::element;

/// Two 20-digit numbers and a dash.
const ID_LEN_MAX: usize = 41;

/// Writes an ID as a bulk string.
pub fn id(reply: &mut Reply<'_>, id: Id) {
    let (mut text, mut length) = ([0; ID_LEN_MAX], 0);
    let (mut ms, mut seq) = (Itoa::new(), Itoa::new());
    for part in [ms.format(id.ms), "-", seq.format(id.seq)] {
        text[length..length + part.len()].copy_from_slice(part.as_bytes());
        length += part.len();
    }
    reply.bulk(&text[..length]);
}

/// Writes `[ID, [field, value, ...]]`.
pub fn entry(reply: &mut Reply<'_>, entry: &Entry<'_>) {
    reply.array(2);
    id_and_fields(reply, entry);
}

/// Writes an entry's ID and field array without the enclosing array header.
pub fn id_and_fields(reply: &mut Reply<'_>, entry: &Entry<'_>) {
    id(reply, entry.id);
    let fields = entry.fields();
    reply.array(fields.len() * 2);
    for (name, value) in fields {
        element::bulk(reply, name);
        element::bulk(reply, value);
    }
}
