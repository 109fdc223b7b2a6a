//! Sorted set serialization: a listpack of alternating members and scores (a ziplist before RDB 10), or plain pairs
//! with the score as a binary double or, in old versions, a string.

use std::borrow::Cow;

use super::Collection;
use crate::aof::{ELEMENTS, Words};
use crate::db::Position;
use crate::rdb::decoder::{Decoder, Read};
use crate::rdb::error::Flaw;
use crate::rdb::input::Input;
use crate::rdb::parts::PartWriter;
use crate::rdb::version::Version;
use crate::zset::Gathered;
use crate::{Listpack, Spread, StrRef, Value, Zset};

const WITH_DOUBLES: u8 = 5;
const IN_LISTPACK: u8 = 17;

impl Collection for Zset {
    fn size(&self) -> usize {
        self.len()
    }

    fn encoding(&self) -> &'static str {
        self.encoding()
    }

    fn memory(&self, samples: usize) -> usize {
        self.memory(samples)
    }

    fn spread(&self, counted: bool) -> Option<Spread> {
        self.spread(counted)
    }

    fn listpack(&self) -> Option<Cow<'_, [u8]>> {
        self.packed().map(Cow::from)
    }

    fn reader<I: Input>(number: u8, _: Version) -> Option<Read<I>> {
        Some(match number {
            3 => Decoder::zset_with_texts,
            WITH_DOUBLES => Decoder::zset_with_doubles,
            12 => Decoder::zset_in_ziplist,
            IN_LISTPACK => Decoder::zset_in_listpack,
            _ => return None,
        })
    }

    fn number(&self) -> u8 {
        match self.packed() {
            Some(_) => IN_LISTPACK,
            None => WITH_DOUBLES,
        }
    }

    fn whole(&self) -> Result<Cow<'_, [u8]>, usize> {
        self.listpack().ok_or(self.len())
    }

    /// Writes members in descending order, which Redis loads faster.
    fn write(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let done = usize::try_from(part_writer.at.unit).unwrap_or(usize::MAX);
        let Some(next) = self.len().saturating_sub(1).checked_sub(done) else {
            return true;
        };
        for (member, score) in self.iter_back_from(next) {
            if !part_writer.text(member) {
                return false;
            }
            part_writer.raw(&score.to_le_bytes());
            part_writer.at.unit += 1;
        }
        true
    }

    fn request(&self, words: &mut Words<'_>, at: &mut Position) -> bool {
        words.begin(&[b"ZADD"]);
        let first = usize::try_from(at.unit).unwrap_or(usize::MAX);
        for (member, score) in self.iter_from(first).take(ELEMENTS) {
            words.add(StrRef::Bytes(text_of(score).as_bytes()));
            words.add(member);
        }
        at.unit += ELEMENTS as u64;
        at.unit >= self.len() as u64
    }
}

/// Returns the shortest representation that round-trips.
fn text_of(score: f64) -> String {
    match score {
        f64::INFINITY => "inf".to_owned(),
        f64::NEG_INFINITY => "-inf".to_owned(),
        score => score.to_string(),
    }
}

impl<I: Input> Decoder<I> {
    /// Reads a listpack of alternating members and scores.
    pub(crate) fn zset_in_listpack(&mut self) -> Result<Value, Flaw> {
        let pack = self.listpack()?;
        self.zset_of(pack)
    }

    /// Reads a ziplist sorted set (before RDB 10).
    pub(crate) fn zset_in_ziplist(&mut self) -> Result<Value, Flaw> {
        let pack = self.ziplist()?;
        self.zset_of(pack)
    }

    fn zset_of(&mut self, pack: Listpack) -> Result<Value, Flaw> {
        if pack.is_empty() {
            return Err(Flaw::Empty);
        }
        let zset = Zset::from_listpack(pack, &self.limits, &mut self.rng);
        zset.map(Value::Zset).ok_or(Flaw::Damaged(
            "a sorted set that holds a member twice or without a score",
        ))
    }

    /// Reads plain pairs with binary scores.
    pub(crate) fn zset_with_doubles(&mut self) -> Result<Value, Flaw> {
        self.zset_with(|me| Ok(f64::from_le_bytes(me.input.array()?)))
    }

    /// Reads plain pairs with string scores (before RDB 8).
    pub(crate) fn zset_with_texts(&mut self) -> Result<Value, Flaw> {
        self.zset_with(Self::score_text)
    }

    fn zset_with(&mut self, score: impl Fn(&mut Self) -> Result<f64, Flaw>) -> Result<Value, Flaw> {
        let mut gathered = Gathered::new(&mut self.rng);
        for _ in 0..self.count()? {
            self.read_first()?;
            let score = score(self)?;
            if score.is_nan() {
                return Err(Flaw::Damaged("a score that is no number"));
            }
            if !gathered.add(&self.first, score) {
                return Err(Flaw::Damaged("a sorted set that holds a member twice"));
            }
        }
        Ok(Value::Zset(gathered.finish(&self.limits)))
    }

    fn score_text(&mut self) -> Result<f64, Flaw> {
        match self.input.byte()? {
            255 => Ok(f64::NEG_INFINITY),
            254 => Ok(f64::INFINITY),
            253 => Ok(f64::NAN),
            len => std::str::from_utf8(self.input.bytes(usize::from(len))?)
                .ok()
                .and_then(|text| text.parse().ok())
                .ok_or(Flaw::Damaged("a score that is no number")),
        }
    }
}
