//! DUMP and RESTORE payloads: a type byte, a value, the RDB version and a checksum.
//!
//! ```text
//! | type u8 | value | version u16 | checksum u64 |        little endian; the checksum covers everything before it
//! ```
//!
//! Redis and Valkey ignore bytes between the value and the version. [`dump_to_move`] puts the state there that the value's
//! RDB type lacks.

use super::crc64::checksum;
use super::decoder::Decoder;
use super::encoder::{Compression, Encoder};
use super::error::{DecodeError, Error};
use super::input::{Input, Slice};
use super::tag::opcode;
use super::version::{Family, Version};
use super::{VERSION, Verify};
use crate::{Rng, Thresholds, Value, ValueRef};

/// Appends the payload of `value` to `out`.
pub fn dump(value: ValueRef<'_>, compression: Compression, out: &mut Vec<u8>) {
    dump_for(Family::Redis, value, compression, out);
}

/// Like [`dump`], in the encoding that servers of `family` read.
pub fn dump_for(family: Family, value: ValueRef<'_>, compression: Compression, out: &mut Vec<u8>) {
    let (start, version) = (out.len(), family.version_for(value.rdb_version()));
    Encoder::with_version(version, compression).typed_value(value, out);
    write_footer(start, version, out);
}

/// Like [`dump_for`], for a value that is moved and must not change: includes the active times of a stream's consumers.
pub fn dump_to_move(
    family: Family,
    value: ValueRef<'_>,
    compression: Compression,
    out: &mut Vec<u8>,
) {
    let (start, version) = (out.len(), family.version_for(value.rdb_version()));
    write_moved(Encoder::with_version(version, compression), value, out);
    write_footer(start, version, out);
}

fn write_moved(mut encoder: Encoder, value: ValueRef<'_>, out: &mut Vec<u8>) {
    encoder.typed_value(value, out);
    if let ValueRef::Stream(stream) = value {
        stream.write_active_times(out);
    }
}

/// Like [`dump_to_move`], without compression and footer.
pub(crate) fn encode_bare(value: ValueRef<'_>, out: &mut Vec<u8>) {
    write_moved(Encoder::new(Compression::None), value, out);
}

/// The inverse of [`encode_bare`].
pub(crate) fn decode_bare(body: &[u8], limits: &Thresholds, rng: &mut Rng) -> Option<Value> {
    decode(
        body,
        Version::from_payload(super::VERSION_WITH_MEMBER_TTL)?,
        limits,
        rng,
    )
    .ok()
}

/// Appends the payload of FUNCTION DUMP: the code of each library.
pub fn dump_functions<'a>(codes: impl Iterator<Item = &'a [u8]>, out: &mut Vec<u8>) {
    let (start, mut encoder) = (out.len(), Encoder::new(Compression::Lzf));
    codes.for_each(|code| encoder.function(code, out));
    write_footer(start, VERSION, out);
}

/// Returns the code of each library in a FUNCTION DUMP payload.
///
/// # Errors
/// Redis's error text if the payload is corrupt or contains anything else.
pub fn restore_functions(payload: &[u8]) -> Result<Vec<Vec<u8>>, &'static str> {
    let checked = check_footer(payload, Verify::Yes);
    let (body, version) = checked.map_err(|_| "ERR DUMP payload version or checksum are wrong")?;
    let (input, mut rng) = (Slice::new(body), Rng::new(0));
    let mut decoder = Decoder::new(input, version, &Thresholds::default(), &mut rng);
    let mut codes = Vec::new();
    while decoder.input.offset() < body.len() as u64 {
        if !matches!(decoder.input.byte(), Ok(opcode::FUNCTION)) {
            return Err("ERR given type is not a function");
        }
        let code = decoder.read_owned_string();
        codes.push(code.map_err(|_| "ERR failed loading functions payload")?);
    }
    Ok(codes)
}

/// Appends the version and the checksum of `out[start..]`.
fn write_footer(start: usize, version: u32, out: &mut Vec<u8>) {
    out.extend_from_slice(&(version as u16).to_le_bytes());
    let sum = checksum(&out[start..]);
    out.extend_from_slice(&sum.to_le_bytes());
}

/// Checks a payload's footer and decodes its value. As in Redis, unknown bytes after the value are ignored.
pub fn restore(
    payload: &[u8],
    limits: &Thresholds,
    rng: &mut Rng,
    verify: Verify,
) -> Result<Value, DumpError> {
    let (body, version) = check_footer(payload, verify).map_err(DumpError::Footer)?;
    decode(body, version, limits, rng)
}

fn decode(
    body: &[u8],
    version: Version,
    limits: &Thresholds,
    rng: &mut Rng,
) -> Result<Value, DumpError> {
    let mut decoder = Decoder::new(Slice::new(body), version, limits, rng);
    let mut value = read(&mut decoder).map_err(|cause| {
        DumpError::Value(Error {
            offset: decoder.input.offset(),
            key: None,
            writer: None,
            cause,
        })
    })?;
    if let Value::Stream(stream) = &mut value {
        let rest = body.get(decoder.input.offset() as usize..);
        stream.read_active_times(rest.unwrap_or_default());
    }
    Ok(value)
}

/// Decodes the value, skipping any module metadata before it.
fn read(decoder: &mut Decoder<Slice<'_>>) -> Result<Value, DecodeError> {
    loop {
        match (decoder.version.family, decoder.input.byte()?) {
            (Family::Redis, opcode::METADATA) => drop(decoder.skip_metadata()?),
            (_, rdb_type) => return decoder.value(rdb_type),
        }
    }
}

/// An error from decoding a DUMP payload.
#[derive(Debug)]
pub enum DumpError {
    /// The payload is too short, or has an unknown version or a wrong checksum.
    Footer(DecodeError),
    /// The footer is valid, but the value is corrupt or unsupported.
    Value(Error),
}

impl std::fmt::Display for DumpError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            DumpError::Footer(cause) => cause.fmt(f),
            DumpError::Value(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for DumpError {}

/// Returns a payload's version without validating it, or `None` if it is too short for a footer.
pub fn payload_version(payload: &[u8]) -> Option<u32> {
    let (summed, _) = payload.split_last_chunk::<8>()?;
    let version = summed.last_chunk()?;
    Some(u32::from(u16::from_le_bytes(*version)))
}

/// Verifies and strips the footer. A zero checksum means that none was computed, as in RDB files; Redis 8.10 writes
/// such payloads to its replication stream and AOF.
fn check_footer(payload: &[u8], verify: Verify) -> Result<(&[u8], Version), DecodeError> {
    let number = payload_version(payload).ok_or(DecodeError::UnexpectedEof)?;
    let (summed, sum) = payload
        .split_last_chunk()
        .ok_or(DecodeError::UnexpectedEof)?;
    let (body, _) = summed
        .split_last_chunk::<2>()
        .ok_or(DecodeError::UnexpectedEof)?;
    let version = Version::from_payload(number).ok_or(DecodeError::Version(number.to_string()))?;
    let stored = u64::from_le_bytes(*sum);
    if verify == Verify::No || stored == 0 {
        return Ok((body, version));
    }
    match checksum(summed) {
        computed if computed == stored => Ok((body, version)),
        computed => Err(DecodeError::Checksum { stored, computed }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StrRef;

    fn payload(value: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        dump(
            ValueRef::String(StrRef::Bytes(value)),
            Compression::Lzf,
            &mut out,
        );
        out
    }

    fn read(payload: &[u8], verify: Verify) -> Result<Value, DumpError> {
        restore(payload, &Thresholds::default(), &mut Rng::new(1), verify)
    }

    #[test]
    fn bytes_match_redis() {
        let ten = b"\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb";
        assert_eq!(payload(b"10"), ten);
        let set = b"\x02\x03\x01a\x01c\x01b\n\x00\r~\x8a\x01L\xfe2l";
        assert!(matches!(read(set, Verify::Yes), Ok(Value::Set(set)) if set.len() == 3));
        let newer = b"\x14\x10\x10\x00\x00\x00\x03\x00\x81a\x02\x81b\x02\x81c\x02\xff\x0c\x00\xcf\x9c\xdd\xd4\xcc\xbd\xee\xf7";
        assert!(matches!(read(newer, Verify::Yes), Ok(Value::Set(set)) if set.len() == 3));
        let valkey = b"\x00\xc0\nP\x00\xa1\xb5\x9e\xd4\x90\xfc\x04O";
        assert!(matches!(read(valkey, Verify::Yes), Ok(Value::String(text)) if text == b"10"));
    }

    #[test]
    fn footers_are_checked_first() {
        let good = payload(b"hello");
        assert!(matches!(read(&good, Verify::Yes), Ok(Value::String(text)) if text == b"hello"));
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 4;
            assert!(
                matches!(read(&bad, Verify::Yes), Err(DumpError::Footer(_))),
                "byte {at}"
            );
        }
        for end in 0..good.len() {
            assert!(
                matches!(read(&good[..end], Verify::Yes), Err(DumpError::Footer(_))),
                "{end}"
            );
        }
        let mut other_sum = good.clone();
        *other_sum.last_mut().unwrap() ^= 1;
        assert!(read(&other_sum, Verify::No).is_ok());
        for (version, is_accepted) in [
            (1, true),
            (17, true),
            (18, false),
            (79, false),
            (80, true),
            (82, true),
            (83, false),
        ] {
            let mut other = good.clone();
            other[good.len() - 10] = version;
            assert_eq!(
                read(&other, Verify::No).is_ok(),
                is_accepted,
                "version {version}"
            );
        }
        let mut without_sum = good.clone();
        without_sum[good.len() - 8..].fill(0);
        assert!(read(&without_sum, Verify::Yes).is_ok());
        let mut other_value = good.clone();
        other_value[1] = 7;
        let error = read(&other_value, Verify::No).expect_err("too short");
        assert_eq!(error.to_string(), "unexpected end of input, at byte 2");
    }
}
