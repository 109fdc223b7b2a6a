//! Integers of 1 to 64 bits at any bit offset in a string, most significant bit first.

/// How to handle a value that does not fit the field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Overflow {
    /// Keep the lowest bits.
    Wrap,
    /// Clamp to the field's range.
    Saturate,
    /// Skip the write.
    Fail,
}

/// The position and type of an integer field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Integer {
    /// Offset in bits.
    pub(super) offset: usize,
    /// Width in bits: at most 64 if signed, 63 if unsigned.
    pub(super) width: usize,
    pub(super) is_signed: bool,
}

impl Integer {
    /// Returns the string length, in bytes, needed to hold the field.
    pub(super) fn end(self) -> usize {
        (self.offset + self.width).div_ceil(8)
    }

    /// Reads the field. Bits past the end of the string are 0.
    pub(super) fn get(self, bytes: &[u8]) -> i64 {
        let window = self.window(bytes) << (self.offset % 8);
        self.decode_top_bits((window >> 64) as u64)
    }

    /// Writes the field.
    ///
    /// # Panics
    /// If the field extends past the end of `bytes`.
    pub(super) fn set(self, bytes: &mut [u8], number: i64) {
        let (bit_offset, padding) = (self.offset % 8, 128 - self.width);
        let mask = u128::MAX << padding >> bit_offset;
        let new = (number as u128) << padding >> bit_offset;
        let window = self.window(bytes) & !mask | new;
        let target = &mut bytes[self.offset / 8..self.end()];
        target.copy_from_slice(&window.to_be_bytes()[..target.len()]);
    }

    /// Applies the overflow policy. Returns the value to store, or `None` if the write fails.
    pub(super) fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let lowest = if self.is_signed {
            -self.max_value() - 1
        } else {
            0
        };
        let nearest = number.clamp(lowest.into(), self.max_value().into());
        match overflow {
            _ if nearest == number => Some(number as i64),
            Overflow::Wrap => Some(self.decode_top_bits((number as u64) << (64 - self.width))),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => None,
        }
    }

    /// Widens the operand of SET. A negative value is reinterpreted as `u64` if the field is unsigned or, as in Redis,
    /// if its distance from the field's maximum overflows `i64`.
    pub(super) fn widen_operand(self, number: i64) -> i128 {
        let distance_fits = self.width == 64 || self.max_value().checked_sub(number).is_some();
        match self.is_signed && distance_fits {
            true => number.into(),
            false => (number as u64).into(),
        }
    }

    fn max_value(self) -> i64 {
        i64::MAX >> (64 - self.width - usize::from(!self.is_signed))
    }

    /// Decodes the top `width` bits of `bits`.
    fn decode_top_bits(self, bits: u64) -> i64 {
        let shift = 64 - self.width;
        match self.is_signed {
            true => bits as i64 >> shift,
            false => (bits >> shift) as i64,
        }
    }

    /// Loads the bytes that the field overlaps, left-aligned and zero-padded.
    fn window(self, bytes: &[u8]) -> u128 {
        let mut window = [0; 16];
        let end = self.end().min(bytes.len());
        let part = bytes.get(self.offset / 8..end).unwrap_or_default();
        window[..part.len()].copy_from_slice(part);
        u128::from_be_bytes(window)
    }
}
