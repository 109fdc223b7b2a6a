//! HyperLogLog: a string that estimates the number of distinct elements added to it, byte-compatible with Redis.
//!
//! ```text
//! | "HYLL" | encoding u8 | 3 bytes unused | cardinality u64 little endian | registers |
//! ```
//! An element's hash selects one of 16384 registers, which records the longest run of zero bits seen. The header caches
//! the last computed cardinality; its highest bit marks the cache as stale.
//!
//! ```text
//!   dense.rs      six bits per register              sparse.rs    run-length encoding for low cardinalities
//!   registers.rs  one byte per register, for merges  estimate.rs  the estimator
//! ```
//!
//! Clients can store arbitrary bytes in a string, so all input is untrusted; invalid values yield [`Corrupt`].

mod dense;
mod estimate;
mod registers;
mod sparse;
#[cfg(test)]
mod tests;

pub use self::registers::Registers;
pub use self::sparse::Run;

pub const REGISTERS: usize = 1 << REGISTER_BITS;

/// Hash bits that select the register. Zeros are counted in the remaining bits.
const REGISTER_BITS: u32 = 14;
const COUNTED_BITS: u32 = 50;
/// Registers have six bits.
const REGISTER_MAX: u8 = 63;

const MAGIC: &[u8] = b"HYLL";
/// Bytes before the registers.
const HEADER: usize = 16;
const ENCODING: usize = 4;
const CARDINALITY: usize = 8;
/// Flag in the last header byte: the cached cardinality is stale.
const STALE: u8 = 0x80;

/// The register encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Six bits per register.
    Dense,
    /// Run-length encoded.
    Sparse,
}

/// The value is not a valid HyperLogLog, for example because its runs do not cover each register exactly once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Corrupt;

/// Returns an empty HyperLogLog.
pub fn empty() -> Vec<u8> {
    let mut bytes = [MAGIC, &[1], &[0; HEADER - ENCODING - 1]].concat();
    bytes.extend_from_slice(sparse::EMPTY);
    bytes
}

/// Returns the encoding if the header and the length are valid.
pub fn encoding(bytes: &[u8]) -> Option<Encoding> {
    if !bytes.starts_with(MAGIC) || bytes.len() < HEADER {
        return None;
    }
    match bytes[ENCODING] {
        0 => (bytes.len() == HEADER + dense::SIZE).then_some(Encoding::Dense),
        1 => Some(Encoding::Sparse),
        _ => None,
    }
}

/// Returns the cached cardinality unless it is stale.
pub fn cached_cardinality(bytes: &[u8]) -> Option<u64> {
    let cardinality = bytes.get(CARDINALITY..)?.first_chunk()?;
    (cardinality[7] & STALE == 0).then_some(u64::from_le_bytes(*cardinality))
}

/// Writes the cardinality into the header.
pub fn cache_cardinality(bytes: &mut [u8], cardinality: u64) {
    if let Some(field) = bytes.get_mut(CARDINALITY..HEADER) {
        field.copy_from_slice(&cardinality.to_le_bytes());
    }
}

/// Returns the bytes before and after the cached cardinality, or `None` if the string has no HyperLogLog header.
pub(crate) fn around_cache(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let registers = bytes.get(HEADER..).filter(|_| bytes.starts_with(MAGIC))?;
    Some((&bytes[..CARDINALITY], registers))
}

/// Marks the cached cardinality as stale. Call after changing registers.
pub fn invalidate_cache(bytes: &mut [u8]) {
    if let Some(last) = bytes.get_mut(HEADER - 1) {
        *last |= STALE;
    }
}

/// Computes the cardinality.
///
/// # Errors
/// The value is corrupt.
pub fn count(bytes: &[u8]) -> Result<u64, Corrupt> {
    if encoding(bytes) == Some(Encoding::Sparse) {
        return Ok(estimate::cardinality(&sparse::histogram(bytes)?));
    }
    let mut registers = Registers::default();
    registers.merge(bytes)?;
    Ok(registers.count())
}

/// Adds elements and returns how many changed a register. A sparse value that would exceed `sparse_max` bytes becomes
/// dense.
///
/// # Errors
/// The value is corrupt; it is left unchanged.
pub fn add<'a>(
    bytes: &mut Vec<u8>,
    elements: impl ExactSizeIterator<Item = &'a [u8]>,
    sparse_max: usize,
) -> Result<usize, Corrupt> {
    // Only a corrupt sparse value can fail after the first element, so only that needs a backup.
    let is_safe = elements.len() < 2
        || encoding(bytes) != Some(Encoding::Sparse)
        || sparse::histogram(bytes).is_ok();
    let backup = (!is_safe).then(|| bytes.clone());
    let mut changed = 0;
    for element in elements {
        match add_one(bytes, element, sparse_max) {
            Ok(is_changed) => changed += usize::from(is_changed),
            Err(Corrupt) => {
                if let Some(backup) = backup {
                    *bytes = backup;
                }
                return Err(Corrupt);
            }
        }
    }
    Ok(changed)
}

fn add_one(bytes: &mut Vec<u8>, element: &[u8], sparse_max: usize) -> Result<bool, Corrupt> {
    let (register, value) = register_of(element);
    if encoding(bytes).ok_or(Corrupt)? == Encoding::Sparse {
        match sparse::set(bytes, register, value, sparse_max)? {
            sparse::Outcome::Unchanged => return Ok(false),
            sparse::Outcome::Changed => return Ok(true),
            sparse::Outcome::TooLarge => make_dense(bytes)?,
        };
    }
    Ok(dense::raise(&mut bytes[HEADER..], register, value))
}

/// Returns an element's register and its value: the trailing zeros of the remaining hash bits, plus one.
fn register_of(element: &[u8]) -> (usize, u8) {
    const REDIS_SEED: u64 = 0xadc8_3b19;
    let hash = crate::primitives::murmur::hash64(element, REDIS_SEED);
    let register = hash as usize % REGISTERS;
    let counted = (hash >> REGISTER_BITS) | 1 << COUNTED_BITS;
    (register, counted.trailing_zeros() as u8 + 1)
}

/// Converts to the dense encoding. Returns whether the value was sparse.
///
/// # Errors
/// The value is corrupt; it is left unchanged.
pub fn make_dense(bytes: &mut Vec<u8>) -> Result<bool, Corrupt> {
    let is_sparse = encoding(bytes).ok_or(Corrupt)? == Encoding::Sparse;
    if is_sparse {
        let mut registers = Registers::default();
        registers.merge(bytes)?;
        dense::replace(bytes, registers.values());
    }
    Ok(is_sparse)
}

/// Iterates over the runs of a sparse value without checking that they cover all registers.
///
/// # Errors
/// The value is too long to be valid.
pub fn runs(bytes: &[u8]) -> Result<impl Iterator<Item = Run>, Corrupt> {
    match bytes.len() <= HEADER + 2 * REGISTERS {
        true => Ok(sparse::runs(bytes)),
        false => Err(Corrupt),
    }
}
