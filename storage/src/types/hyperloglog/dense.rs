//! The dense encoding: six bits per register, least significant bit first, so eight registers take six bytes.

use super::{ENCODING, HEADER, REGISTER_MAX, REGISTERS};

/// Total size of the registers in bytes.
pub(super) const SIZE: usize = REGISTERS / 8 * 6;

/// Registers unpacked per batch before comparison.
const BLOCK: usize = 256;

/// Raises a register to `value`. Returns whether it was lower.
pub(super) fn raise(packed: &mut [u8], register: usize, value: u8) -> bool {
    let (first, shift) = (register * 6 / 8, register * 6 % 8);
    // The last register does not extend into another byte.
    let last = (first + 1).min(SIZE - 1);
    let pair = u16::from_le_bytes([packed[first], packed[last]]);
    let old = (pair >> shift) as u8 & REGISTER_MAX;
    if old >= value {
        return false;
    }
    let pair = pair & !(u16::from(REGISTER_MAX) << shift) | u16::from(value) << shift;
    let [low, high] = pair.to_le_bytes();
    packed[last] = high;
    packed[first] = low;
    true
}

/// Merges `packed` into `to`, keeping the maximum of each register.
pub(super) fn merge(packed: &[u8], to: &mut [u8; REGISTERS]) {
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = crate::primitives::avx2::Avx2::detect() {
        return avx2.max_6bit(packed, to);
    }
    merge_portable(packed, to);
}

/// The portable version of [`merge`].
pub(super) fn merge_portable(packed: &[u8], to: &mut [u8; REGISTERS]) {
    let (blocks, _) = packed.as_chunks::<{ BLOCK / 8 * 6 }>();
    let (to, _) = to.as_chunks_mut::<BLOCK>();
    for (block, to) in blocks.iter().zip(to) {
        let mut values = [0; BLOCK];
        let (chunks, _) = values.as_chunks_mut::<8>();
        let (groups, _) = block.as_chunks::<6>();
        for (chunk, group) in chunks.iter_mut().zip(groups) {
            *chunk = unpack(group);
        }
        for (to, value) in to.iter_mut().zip(values) {
            *to = value.max(*to);
        }
    }
}

/// Replaces everything after the header with dense registers.
pub(super) fn replace(bytes: &mut Vec<u8>, registers: &[u8; REGISTERS]) {
    bytes[ENCODING] = 0;
    bytes.reserve_exact((HEADER + SIZE).saturating_sub(bytes.len()));
    bytes.resize(HEADER + SIZE, 0);
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = crate::primitives::avx2::Avx2::detect() {
        return avx2.pack_6bit(registers, &mut bytes[HEADER..]);
    }
    pack_portable(registers, &mut bytes[HEADER..]);
}

/// Packs all registers without SIMD.
pub(super) fn pack_portable(registers: &[u8; REGISTERS], packed: &mut [u8]) {
    let (groups, _) = registers.as_chunks::<8>();
    for (group, to) in groups.iter().zip(packed.as_chunks_mut::<6>().0) {
        *to = pack(*group);
    }
}

/// Unpacks eight 6-bit registers into bytes by separating halves, quarters and eighths.
#[inline]
fn unpack(group: &[u8; 6]) -> [u8; 8] {
    let [a, b, c, d, e, f] = *group;
    let bits = u64::from_le_bytes([a, b, c, 0, d, e, f, 0]);
    let bits = bits & 0x0000_0fff_0000_0fff | (bits & 0x00ff_f000_00ff_f000) << 4;
    let bits = bits & 0x003f_003f_003f_003f | (bits & 0x0fc0_0fc0_0fc0_0fc0) << 2;
    bits.to_le_bytes()
}

/// The inverse of [`unpack`].
#[inline]
fn pack(registers: [u8; 8]) -> [u8; 6] {
    let bits = u64::from_le_bytes(registers);
    let bits = bits & 0x003f_003f_003f_003f | (bits & 0x3f00_3f00_3f00_3f00) >> 2;
    let bits = bits & 0x0000_0fff_0000_0fff | (bits & 0x0fff_0000_0fff_0000) >> 4;
    let [a, b, c, _, d, e, f, _] = bits.to_le_bytes();
    [a, b, c, d, e, f]
}
