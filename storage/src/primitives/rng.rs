//! A seeded random number generator. Code that needs randomness takes a `&mut Rng`, so runs are reproducible from a
//! seed.

/// A small seeded generator (SplitMix64: Steele, Lea and Flood 2014). Not for secrets.
#[derive(Debug, Clone)]
pub struct Rng {
    state: u64,
    is_repeating: bool,
}

impl Rng {
    pub fn new(seed: u64) -> Self {
        Rng {
            state: seed,
            is_repeating: false,
        }
    }

    /// Returns a generator that yields only `bits`, to rebuild a hash table with the seed that it had.
    pub(crate) fn repeating(bits: u64) -> Self {
        Rng {
            state: bits,
            is_repeating: true,
        }
    }

    /// Returns an independent generator.
    pub(crate) fn fork(&mut self) -> Self {
        Rng {
            state: self.bits(),
            ..*self
        }
    }

    /// Returns 64 random bits.
    pub fn bits(&mut self) -> u64 {
        if self.is_repeating {
            return self.state;
        }
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..bound`; `bound` must not be 0.
    pub fn below(&mut self, bound: usize) -> usize {
        assert!(bound > 0, "bound must be positive");
        ((u128::from(self.bits()) * bound as u128) >> 64) as usize
    }
}
