//! Unpacked registers, one byte each, for merging HyperLogLogs.

use super::{Corrupt, Encoding, HEADER, REGISTERS, dense, empty, encoding, estimate, sparse};

/// The per-register maximum of the merged HyperLogLogs, initially zero.
#[derive(Debug)]
pub struct Registers {
    values: Box<[u8; REGISTERS]>,
    /// Whether any input was dense.
    is_dense: bool,
}

impl Default for Registers {
    fn default() -> Self {
        Registers {
            values: Box::new([0; REGISTERS]),
            is_dense: false,
        }
    }
}

impl Registers {
    pub fn values(&self) -> &[u8; REGISTERS] {
        &self.values
    }

    /// Merges a HyperLogLog.
    ///
    /// # Errors
    /// It is corrupt; some registers may already have been raised.
    pub fn merge(&mut self, bytes: &[u8]) -> Result<(), Corrupt> {
        match encoding(bytes).ok_or(Corrupt)? {
            Encoding::Dense => {
                self.is_dense = true;
                dense::merge(&bytes[HEADER..], &mut self.values);
            }
            Encoding::Sparse => sparse::merge(bytes, &mut self.values)?,
        }
        Ok(())
    }

    /// Estimates the cardinality.
    pub fn count(&self) -> u64 {
        estimate::cardinality(&estimate::histogram(&self.values))
    }

    /// Writes the registers to `bytes`, which must be empty or one of the merged inputs. The result is dense if any
    /// input was, or if it would exceed `sparse_max` bytes.
    ///
    /// # Errors
    /// The value is corrupt.
    pub fn write(&self, bytes: &mut Vec<u8>, sparse_max: usize) -> Result<(), Corrupt> {
        if bytes.is_empty() {
            *bytes = empty();
        }
        encoding(bytes).ok_or(Corrupt)?;
        if self.is_dense || !sparse::raise_all(bytes, &self.values, sparse_max)? {
            dense::replace(bytes, &self.values);
        }
        Ok(())
    }
}
