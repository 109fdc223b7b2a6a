//! Nested replies, for FT.INFO and FT.PROFILE.

use almandine_protocol::Reply;

use self::Item::{Bulk, Count, List, Map, Real, Word};

pub(super) enum Item<'a> {
    Word(&'a [u8]),
    Bulk(&'a [u8]),
    Count(usize),
    Real(f64),
    List(Vec<Item<'a>>),
    Map(Vec<(&'static str, Item<'a>)>),
}

pub(super) fn word(text: &str) -> Item<'_> {
    Word(text.as_bytes())
}

impl Item<'_> {
    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Word(text) if !text.iter().any(u8::is_ascii_control) => reply.simple(text),
            Word(text) | Bulk(text) => reply.bulk(text),
            Count(count) => reply.length(*count),
            Real(number) => reply.double(*number),
            List(items) => {
                reply.array(items.len());
                items.iter().for_each(|it| it.write(reply));
            }
            Map(pairs) => {
                reply.map(pairs.len());
                for (name, item) in pairs {
                    reply.simple(name);
                    item.write(reply);
                }
            }
        }
    }
}
