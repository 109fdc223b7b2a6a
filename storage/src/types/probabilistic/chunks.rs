//! Transfers a filter in parts, as SCANDUMP and LOADCHUNK do: a header, then the bytes of the layers.

use super::{FILTER_BYTES_MAX, LAYER_BYTES_MAX, Quota, Refusal};
use crate::formats::rdb::error::DecodeError;

/// A filter that can be copied in chunks. Offsets count the bytes of all layers, oldest first.
pub trait Chunked: Sized {
    /// Encodes everything except the contents of the layers.
    fn header(&self) -> Vec<u8>;

    /// Creates a filter with blank layers from a header.
    fn from_header(header: &[u8], quota: Quota<'_>) -> Result<Self, Refusal>;

    fn layers(&self) -> impl ExactSizeIterator<Item = &[u8]>;

    fn layers_mut(&mut self) -> impl Iterator<Item = &mut [u8]>;

    /// Returns the total size of the layers.
    fn bytes(&self) -> usize {
        self.layers().map(<[u8]>::len).sum()
    }

    /// Returns up to `max` bytes of one layer, or `None` at the end.
    fn chunk(&self, mut offset: usize, max: usize) -> Option<&[u8]> {
        for layer in self.layers() {
            if offset < layer.len() {
                return Some(&layer[offset..layer.len().min(offset + max)]);
            }
            offset -= layer.len();
        }
        None
    }

    /// Overwrites the bytes at `offset`, which must all be in one layer.
    fn load_chunk(&mut self, mut offset: usize, chunk: &[u8]) -> Result<(), Refusal> {
        for layer in self.layers_mut() {
            if let Some(target) = layer
                .get_mut(offset..)
                .and_then(|rest| rest.get_mut(..chunk.len()))
            {
                target.copy_from_slice(chunk);
                return Ok(());
            }
            offset = offset.checked_sub(layer.len()).ok_or(Refusal::Malformed)?;
        }
        Err(Refusal::Malformed)
    }
}

/// Packs little-endian numbers of the given widths in bytes.
pub(super) fn pack<const N: usize>(
    numbers: [u64; N],
    widths: [usize; N],
) -> impl Iterator<Item = u8> {
    let fields = numbers.into_iter().zip(widths);
    fields.flat_map(|(number, width)| number.to_le_bytes().into_iter().take(width))
}

/// Removes the output of [`pack`] from the start of `input`.
pub(super) fn unpack<const N: usize>(
    input: &mut &[u8],
    widths: [usize; N],
) -> Result<[u64; N], Refusal> {
    let mut numbers = [[0; 8]; N];
    for (number, width) in numbers.iter_mut().zip(widths) {
        number[..width].copy_from_slice(input.split_off(..width).ok_or(Refusal::Malformed)?);
    }
    Ok(numbers.map(u64::from_le_bytes))
}

/// Checks the total size of a filter's layers.
pub(super) fn check_total(sizes: impl Iterator<Item = u64>) -> Result<(), Refusal> {
    match sizes.fold(0, u64::saturating_add) {
        total if total > FILTER_BYTES_MAX => Err(Refusal::TooLarge),
        _ => Ok(()),
    }
}

/// Refuses a filter from a file if its header would be refused, because an AOF could then not recreate it.
pub(super) fn check_loaded(filter: &impl Chunked) -> Result<(), DecodeError> {
    let sizes = || filter.layers().map(|layer| layer.len() as u64);
    match check_total(sizes()).is_ok() && sizes().all(|size| size <= LAYER_BYTES_MAX) {
        true => Ok(()),
        false => Err(DecodeError::unsupported("an oversized filter")),
    }
}
