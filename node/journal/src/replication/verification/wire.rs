//! Probes and answers, as sent on a replication link: `REPLCONF PROBE payload` and `REPLCONF PROBED payload`.
//!
//! A payload is a sequence of little-endian u64 numbers and of strings. Strings and lists start with their length, and
//! optional values with 0 or 1. A probe starts with its type, and an answer with the offset and then its type.

use almandine_catalog::Args;
use almandine_protocol::write_request;
use almandine_storage::Usage;
use almandine_storage::keyspace::digest::{Complete, ELEMENT_COST, MemberName, Part, Position};

use super::Summary;
use super::scan::{Cursor, DbId, STEP_COST, Step};
use super::summary::KeyCount;

/// A scan step ends after a bucket, so it can exceed its cost a little.
const PROBE_KEYS_MAX: usize = 2 * STEP_COST / ELEMENT_COST;

/// A replica's request to its primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    Summary,
    /// Requests the next keys and their digests.
    Scan(Cursor),
    /// Requests the next keys that are in use. Only for a primary that has confirmed `capa hot-keys`.
    Hot(Cursor),
    /// Requests the digest of a part of a large value.
    Part {
        db_id: DbId,
        key: Vec<u8>,
        at: Position,
    },
    /// Requests which of these keys the primary has.
    Exist {
        db: u64,
        keys: Vec<Vec<u8>>,
    },
}

/// The reply to a [`Probe`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Summary(Summary),
    /// A large value has no digest.
    Keys {
        step: Step,
        keys: Vec<(Vec<u8>, Option<Complete>)>,
    },
    Part {
        db: u64,
        part: Part,
    },
    Exist(Vec<bool>),
    Hot {
        db: u64,
        next: Option<Cursor>,
        keys: Vec<(Vec<u8>, Usage)>,
    },
    /// The scan has ended, or the key does not exist.
    Nothing,
}

/// A probe or an answer is invalid or unexpected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid verification message")]
pub struct Malformed;

impl Probe {
    /// Returns the payload if `args` is a probe.
    pub fn payload(args: Args<'_>) -> Option<&[u8]> {
        payload(args, "probe")
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        match self {
            Probe::Summary => out.number(0),
            Probe::Scan(from) => out.number(1).cursor(from),
            Probe::Hot(from) => out.number(4).cursor(from),
            Probe::Part { db_id, key, at } => out.number(2).number(db_id.0).bytes(key).position(at),
            Probe::Exist { db, keys } => {
                out.number(3).number(*db);
                out.list(keys.iter(), |out, key| out.bytes(key))
            }
        };
        out.into_request(b"PROBE")
    }

    /// # Errors
    /// The payload is invalid, or requests too much work.
    pub fn decode(payload: &[u8]) -> Result<Probe, Malformed> {
        let mut input = Reader(payload);
        let probe = match input.number()? {
            0 => Probe::Summary,
            1 => Probe::Scan(input.cursor()?),
            2 => Probe::Part {
                db_id: DbId(input.number()?),
                key: input.bytes()?,
                at: input.position()?,
            },
            3 => Probe::Exist {
                db: input.number()?,
                keys: input.list(PROBE_KEYS_MAX, Reader::bytes)?,
            },
            4 => Probe::Hot(input.cursor()?),
            _ => return Err(Malformed),
        };
        input.finish(probe)
    }
}

impl Answer {
    /// Returns the payload if `args` is an answer.
    pub fn payload(args: Args<'_>) -> Option<&[u8]> {
        payload(args, "probed")
    }

    /// Encodes the answer, which describes the data at `offset`.
    pub fn encode(&self, offset: u64) -> Vec<u8> {
        let mut out = Writer::default();
        out.number(offset);
        match self {
            Answer::Summary(summary) => {
                out.number(0).list(summary.counts.iter(), |out, (db, it)| {
                    out.number(*db).number(it.stored).number(it.visible)
                });
                out.number(summary.libraries).flag(summary.is_exempt)
            }
            Answer::Keys { step, keys } => {
                out.number(1).number(step.db).number(step.db_id.0);
                out.option(step.next.as_ref(), Writer::cursor);
                out.list(keys.iter(), |out, (key, complete)| {
                    out.bytes(key).option(complete.as_ref(), |out, it| {
                        out.number(it.digest).number(it.cost as u64)
                    })
                })
            }
            Answer::Part { db, part } => {
                out.number(2).number(*db).number(part.digest);
                out.list(part.members.iter(), |out, it| {
                    out.bytes(&it.path).bytes(&it.name)
                });
                out.option(part.next.as_ref(), Writer::position)
            }
            Answer::Exist(exist) => out.number(3).list(exist.iter(), |out, it| out.flag(*it)),
            Answer::Nothing => out.number(4),
            Answer::Hot { db, next, keys } => {
                out.number(5)
                    .number(*db)
                    .option(next.as_ref(), Writer::cursor);
                out.list(keys.iter(), |out, (key, usage)| {
                    out.bytes(key).usage(*usage)
                })
            }
        };
        out.into_request(b"PROBED")
    }

    /// Returns the offset and the answer.
    ///
    /// # Errors
    /// The payload is invalid.
    pub fn decode(payload: &[u8]) -> Result<(u64, Answer), Malformed> {
        // Every item takes at least a byte, so only the payload limits the lists.
        let (mut input, max) = (Reader(payload), payload.len());
        let offset = input.number()?;
        let answer = match input.number()? {
            0 => Answer::Summary(Summary {
                counts: input.list(max, Reader::key_count)?.into_iter().collect(),
                libraries: input.number()?,
                is_exempt: input.flag()?,
            }),
            1 => Answer::Keys {
                step: Step {
                    db: input.number()?,
                    db_id: DbId(input.number()?),
                    next: input.option(Reader::cursor)?,
                },
                keys: input.list(max, |it| Ok((it.bytes()?, it.option(Reader::complete)?)))?,
            },
            2 => Answer::Part {
                db: input.number()?,
                part: Part {
                    digest: input.number()?,
                    members: input.list(max, Reader::member_name)?,
                    next: input.option(Reader::position)?,
                },
            },
            3 => Answer::Exist(input.list(max, Reader::flag)?),
            4 => Answer::Nothing,
            5 => Answer::Hot {
                db: input.number()?,
                next: input.option(Reader::cursor)?,
                keys: input.list(max, |it| Ok((it.bytes()?, it.usage()?)))?,
            },
            _ => return Err(Malformed),
        };
        input.finish((offset, answer))
    }
}

fn payload<'a>(args: Args<'a>, word: &str) -> Option<&'a [u8]> {
    (args.len() == 3 && args.is(0, "replconf") && args.is(1, word)).then(|| args.at(2))
}

#[derive(Debug, Default)]
struct Writer(Vec<u8>);

impl Writer {
    fn number(&mut self, number: u64) -> &mut Self {
        self.0.extend_from_slice(&number.to_le_bytes());
        self
    }

    fn flag(&mut self, flag: bool) -> &mut Self {
        self.0.push(flag.into());
        self
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.number(bytes.len() as u64).0.extend_from_slice(bytes);
        self
    }

    fn option<T>(
        &mut self,
        item: Option<T>,
        write: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match item {
            Some(item) => write(self.flag(true), item),
            None => self.flag(false),
        }
    }

    fn list<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        write: impl Fn(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        self.number(items.len() as u64);
        items.fold(self, write)
    }

    fn cursor(&mut self, cursor: &Cursor) -> &mut Self {
        self.number(cursor.db.0).number(cursor.within)
    }

    fn position(&mut self, at: &Position) -> &mut Self {
        self.number(at.section).number(at.index).bytes(&at.name)
    }

    fn usage(&mut self, usage: Usage) -> &mut Self {
        match usage {
            Usage::Frequency(count) => self.flag(true).number(count.into()),
            Usage::Idle(seconds) => self.flag(false).number(seconds),
            Usage::Unknown => self.flag(false).number(u64::MAX),
        }
    }

    fn into_request(self, word: &[u8]) -> Vec<u8> {
        let mut request = Vec::new();
        write_request([b"REPLCONF", word, &self.0].into_iter(), &mut request);
        request
    }
}

#[derive(Debug)]
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn number(&mut self) -> Result<u64, Malformed> {
        let (number, rest) = self.0.split_first_chunk().ok_or(Malformed)?;
        self.0 = rest;
        Ok(u64::from_le_bytes(*number))
    }

    fn size(&mut self) -> Result<usize, Malformed> {
        usize::try_from(self.number()?).map_err(|_| Malformed)
    }

    fn flag(&mut self) -> Result<bool, Malformed> {
        match self.0.split_off_first() {
            Some(0) => Ok(false),
            Some(1) => Ok(true),
            _ => Err(Malformed),
        }
    }

    fn bytes(&mut self) -> Result<Vec<u8>, Malformed> {
        let length = self.size()?;
        Ok(self.0.split_off(..length).ok_or(Malformed)?.to_vec())
    }

    fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Option<T>, Malformed> {
        self.flag()?.then(|| read(self)).transpose()
    }

    fn list<T>(
        &mut self,
        max: usize,
        read: impl Fn(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let count = Some(self.size()?).filter(|count| *count <= max);
        (0..count.ok_or(Malformed)?).map(|_| read(self)).collect()
    }

    fn cursor(&mut self) -> Result<Cursor, Malformed> {
        Ok(Cursor {
            db: DbId(self.number()?),
            within: self.number()?,
        })
    }

    fn position(&mut self) -> Result<Position, Malformed> {
        Ok(Position {
            section: self.number()?,
            index: self.number()?,
            name: self.bytes()?,
        })
    }

    fn usage(&mut self) -> Result<Usage, Malformed> {
        Ok(match (self.flag()?, self.number()?) {
            (true, count) => Usage::Frequency(count.try_into().map_err(|_| Malformed)?),
            (false, seconds) => Usage::Idle(seconds),
        })
    }

    fn key_count(&mut self) -> Result<(u64, KeyCount), Malformed> {
        let (db, stored, visible) = (self.number()?, self.number()?, self.number()?);
        Ok((db, KeyCount { stored, visible }))
    }

    fn complete(&mut self) -> Result<Complete, Malformed> {
        Ok(Complete {
            digest: self.number()?,
            cost: self.size()?,
        })
    }

    fn member_name(&mut self) -> Result<MemberName, Malformed> {
        Ok(MemberName {
            path: self.bytes()?,
            name: self.bytes()?,
        })
    }

    fn finish<T>(self, message: T) -> Result<T, Malformed> {
        self.0.is_empty().then_some(message).ok_or(Malformed)
    }
}
