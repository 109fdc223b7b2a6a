//! A streaming reader for Redis and Valkey RDB files.

use std::io::Read;

use super::decoder::Decoder;
use super::envelope::{self, Contents};
use super::error::{DecodeError, Error};
use super::input::{Input, Stream};
use super::length;
use super::search;
use super::tag::opcode;
use super::version::{Family, HEADER_LEN, Version};
use super::{LoadChecks, Usage, Verify, Versions};
use crate::keyspace::tier::Overflow;
use crate::{Rng, Thresholds, Value};

/// The first version with a checksum at its end.
const CHECKSUM_SINCE: u32 = 5;
/// A valid file has no more slot ranges than slots.
const RANGES_MAX: u64 = 16_384;

/// Maximum bytes of the writer's version to include in errors.
const WRITER_VERSION_MAX: usize = 32;

const OLD_FUNCTION: &str = "functions from a Redis 7.0 release candidate";
const COMMAND: &str = "an embedded command";

/// Reads an RDB file item by item. Bytes read past its end are available from [`Reader::into_rest`].
#[derive(Debug)]
pub struct Reader<R: Read> {
    decoder: Decoder<Stream<Contents<R>>>,
    db: u64,
    key: Vec<u8>,
    /// Whether a value is being read, so that an error can name the key.
    in_value: bool,
    is_done: bool,
    /// The server that wrote the file, from its AUX fields.
    writer: Option<String>,
    dropped: Dropped,
}

/// Counts of keys whose attributes were discarded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Dropped {
    /// Keys that had module metadata.
    pub metadata: u64,
}

/// A decoded RDB record.
#[derive(Debug)]
pub enum Item<'a> {
    /// An AUX field.
    Aux {
        /// `redis-ver`, `ctime`, `repl-id`, ...
        name: &'a [u8],
        value: &'a [u8],
    },
    /// The code of a function library.
    Function(&'a [u8]),
    /// RESIZEDB size hints. They are untrusted, so do not allocate by them unchecked.
    Sizes {
        db: u64,
        keys: u64,
        /// Number of keys with a TTL.
        expiring: u64,
    },
    /// Valkey was importing these slots when it wrote the file, so their keys may be incomplete.
    SlotImport {
        /// The name of the import job.
        job: Vec<u8>,
        /// First and last slot of each range.
        ranges: Vec<(u64, u64)>,
    },
    Entry(Entry<'a>),
    /// Emitted last, if anything was discarded.
    Dropped(Dropped),
}

/// A key with its value.
#[derive(Debug)]
pub struct Entry<'a> {
    pub db: u64,
    pub key: &'a [u8],
    pub value: Value,
    /// Unix time in milliseconds, possibly in the past, or `None` without a TTL.
    pub expire_at: Option<i64>,
    /// LRU or LFU information.
    pub usage: Usage,
    /// Whether the key is exempt from eviction.
    pub is_no_evict: bool,
}

/// Metadata from the opcodes that precede a key.
#[derive(Debug, Default)]
struct Attributes {
    expire_at: Option<i64>,
    usage: Usage,
    is_no_evict: bool,
}

/// A parsed record whose strings are still in the reader's buffers: a key or AUX name in `key`, and an AUX value or
/// function code in `decoder.first_of_pair`.
enum Record {
    Aux,
    Function,
    Sizes {
        keys: u64,
        expiring: u64,
    },
    SlotImport {
        job: Vec<u8>,
        ranges: Vec<(u64, u64)>,
    },
    Entry(Value, Attributes),
    End,
}

impl<R: Read> Reader<R> {
    /// Reads the file header. `limits` selects collection encodings and `rng` seeds their hash tables.
    pub fn new(
        source: R,
        limits: &Thresholds,
        rng: &mut Rng,
        checks: impl Into<LoadChecks>,
    ) -> Result<Self, Error> {
        let checks = checks.into();
        let error_at = |offset, cause| Error {
            offset,
            key: None,
            writer: None,
            cause,
        };
        let mut input = envelope::open(source).map_err(|cause| error_at(0, cause))?;
        let version = read_header(&mut input, checks.versions)
            .map_err(|cause| error_at(input.file_offset(), input.classify(cause)))?;
        if version.number < CHECKSUM_SINCE || checks.verify == Verify::No {
            input.disable_checksum();
        }
        Ok(Reader {
            decoder: Decoder::new(input, version, limits, rng),
            db: 0,
            key: Vec::new(),
            in_value: false,
            is_done: false,
            writer: None,
            dropped: Dropped::default(),
        })
    }

    /// Sets what happens to the contents of long lists and streams.
    #[must_use]
    pub fn with_overflow(mut self, overflow: Overflow) -> Self {
        self.decoder.overflow = overflow;
        self
    }

    pub fn version(&self) -> u32 {
        self.decoder.version.number
    }

    /// Returns the number of bytes consumed from the source.
    pub fn offset(&self) -> u64 {
        self.decoder.input.file_offset()
    }

    /// Returns the number of bytes decoded, which differs from the offset in a compressed file.
    pub(super) fn decoded_len(&self) -> u64 {
        self.decoder.input.offset()
    }

    /// Returns the next item, or `None` at the end of the file. Skips empty collections, which old Redis versions could
    /// write. The reader must not be used after an error.
    pub fn next_item(&mut self) -> Result<Option<Item<'_>>, Error> {
        if self.is_done {
            return Ok(None);
        }
        let record = match self.record() {
            Ok(record) => record,
            Err(cause) => return Err(self.error(cause)),
        };
        let (db, key) = (self.db, self.key.as_slice());
        Ok(match record {
            Record::End => {
                self.is_done = true;
                let dropped = std::mem::take(&mut self.dropped);
                (dropped != Dropped::default()).then_some(Item::Dropped(dropped))
            }
            Record::Aux => Some(Item::Aux {
                name: key,
                value: &self.decoder.first_of_pair,
            }),
            Record::Function => Some(Item::Function(&self.decoder.first_of_pair)),
            Record::Sizes { keys, expiring } => Some(Item::Sizes { db, keys, expiring }),
            Record::SlotImport { job, ranges } => Some(Item::SlotImport { job, ranges }),
            Record::Entry(value, attributes) => Some(Item::Entry(Entry {
                db,
                key,
                value,
                expire_at: attributes.expire_at,
                usage: attributes.usage,
                is_no_evict: attributes.is_no_evict,
            })),
        })
    }

    /// Returns the bytes buffered past the end of the file, and the source.
    pub fn into_rest(self) -> (Vec<u8>, R) {
        self.decoder.input.into_rest_of_file()
    }

    fn error(&self, cause: DecodeError) -> Error {
        Error {
            offset: self.offset(),
            key: self.in_value.then(|| self.key.clone()),
            writer: self.writer.clone(),
            cause: self.decoder.input.classify(cause),
        }
    }

    fn record(&mut self) -> Result<Record, DecodeError> {
        let mut attributes = Attributes::default();
        loop {
            let tag = self.decoder.input.byte()?;
            if self.attribute(tag, &mut attributes)? {
                continue;
            }
            match (self.decoder.version.family, tag) {
                (_, opcode::SELECT) => self.db = length::read_plain(&mut self.decoder.input)?,
                (_, opcode::SIZES) => return self.sizes(),
                (_, opcode::SLOT_INFO) => {
                    for _ in 0..3 {
                        length::read_plain(&mut self.decoder.input)?;
                    }
                }
                (_, opcode::AUX) => return self.aux(),
                (_, opcode::FUNCTION) => {
                    self.decoder.first_of_pair = self.decoder.read_owned_string()?;
                    return Ok(Record::Function);
                }
                (_, opcode::OLD_FUNCTION) => return Err(DecodeError::unsupported(OLD_FUNCTION)),
                (_, opcode::MODULE) => {
                    if let Some(commands) = self.decoder.module_aux()? {
                        (self.key, self.decoder.first_of_pair) =
                            (search::AUX_NAME.to_vec(), commands);
                        return Ok(Record::Aux);
                    }
                }
                (_, opcode::END) => {
                    self.verify_checksum()?;
                    self.decoder.input.finish_frame()?;
                    return Ok(Record::End);
                }
                (Family::Redis, opcode::TEMPLATE) => self.decoder.read_template()?,
                (Family::Valkey, opcode::COMMAND) => return Err(DecodeError::unsupported(COMMAND)),
                (Family::Valkey, opcode::SLOT_IMPORT) => return self.slot_import(),
                (_, rdb_type) => {
                    let attributes = std::mem::take(&mut attributes);
                    if let Some(value) = self.value(rdb_type)? {
                        return Ok(Record::Entry(value, attributes));
                    }
                }
            }
        }
    }

    /// Reads an attribute of the next key if `tag` introduces one. Returns whether it did.
    fn attribute(&mut self, tag: u8, attributes: &mut Attributes) -> Result<bool, DecodeError> {
        let input = &mut self.decoder.input;
        match (self.decoder.version.family, tag) {
            (_, opcode::EXPIRE_MS) => {
                attributes.expire_at = Some(i64::from_le_bytes(input.array()?));
            }
            (_, opcode::EXPIRE_S) => {
                let seconds = i32::from_le_bytes(input.array()?);
                attributes.expire_at = Some(i64::from(seconds) * 1000);
            }
            (_, opcode::IDLE) => attributes.usage = Usage::Idle(length::read_plain(input)?),
            (_, opcode::FREQUENCY) => attributes.usage = Usage::Frequency(input.byte()?),
            (Family::Redis, opcode::NO_EVICTION) => attributes.is_no_evict = true,
            (Family::Redis, opcode::METADATA) => {
                self.dropped.metadata += u64::from(self.decoder.skip_metadata()?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads a key and its value. Returns `None` for an empty collection.
    fn value(&mut self, rdb_type: u8) -> Result<Option<Value>, DecodeError> {
        self.read_key()?;
        self.in_value = true;
        let value = match self.decoder.value(rdb_type) {
            Err(DecodeError::Empty) => None,
            value => Some(value?),
        };
        self.in_value = false;
        Ok(value)
    }

    fn aux(&mut self) -> Result<Record, DecodeError> {
        self.read_key()?;
        self.decoder.read_first_of_pair()?;
        let server = match self.key.as_slice() {
            b"redis-ver" => "Redis",
            b"valkey-ver" => "Valkey",
            _ => return Ok(Record::Aux),
        };
        let version = &self.decoder.first_of_pair;
        let version = version[..version.len().min(WRITER_VERSION_MAX)].escape_ascii();
        self.writer = Some(format!("{server} {version}"));
        Ok(Record::Aux)
    }

    fn read_key(&mut self) -> Result<(), DecodeError> {
        self.key.clear();
        self.key.extend_from_slice(self.decoder.text()?);
        Ok(())
    }

    fn sizes(&mut self) -> Result<Record, DecodeError> {
        let input = &mut self.decoder.input;
        let (keys, expiring) = (length::read_plain(input)?, length::read_plain(input)?);
        Ok(Record::Sizes { keys, expiring })
    }

    fn slot_import(&mut self) -> Result<Record, DecodeError> {
        let job = self.decoder.read_owned_string()?;
        let count = length::read_plain(&mut self.decoder.input)?;
        if count > RANGES_MAX {
            return Err(DecodeError::Corrupt(
                "slot import has more ranges than there are slots",
            ));
        }
        let input = &mut self.decoder.input;
        let ranges = (0..count)
            .map(|_| Ok((length::read_plain(input)?, length::read_plain(input)?)))
            .collect::<Result<_, DecodeError>>()?;
        Ok(Record::SlotImport { job, ranges })
    }

    fn verify_checksum(&mut self) -> Result<(), DecodeError> {
        if self.decoder.version.number < CHECKSUM_SINCE {
            return Ok(());
        }
        let computed = self.decoder.input.checksum();
        let stored = u64::from_le_bytes(self.decoder.input.array()?);
        match computed {
            // The file was written with checksums disabled.
            _ if stored == 0 => Ok(()),
            Some(computed) if computed != stored => Err(DecodeError::Checksum { stored, computed }),
            _ => Ok(()),
        }
    }
}

fn read_header(input: &mut impl Input, accepted: Versions) -> Result<Version, DecodeError> {
    let header: [u8; HEADER_LEN] = input.array()?;
    Version::from_header(&header, accepted)
}
