//! PFSELFTEST: adds a known number of elements and checks the estimate.

use almandine_catalog::CommandError;
use almandine_storage::Rng;
use almandine_storage::types::hyperloglog::{self, Registers};

use super::corrupt;
use crate::{Call, CommandResult};

/// Number of elements to add; the test takes a few milliseconds.
const ELEMENTS: u64 = 100_000;
/// Tolerance in standard errors (1.04 / sqrt(16384)). `SLACK` adds an absolute margin for small cardinalities.
const TOLERANCE: f64 = 6.0;
const STANDARD_ERROR: f64 = 0.0081;
const SLACK: f64 = 3.0;

pub(super) fn pfselftest(call: &mut Call<'_>) -> CommandResult {
    let sparse_max = call.params.hll_sparse_max_bytes;
    test(call.rng, sparse_max)?;
    call.reply.ok();
    Ok(())
}

/// Adds the same elements to an initially sparse value and to a dense one, and compares them.
fn test(rng: &mut Rng, sparse_max: usize) -> Result<(), CommandError> {
    let (mut adaptive, mut dense) = (hyperloglog::empty(), hyperloglog::empty());
    hyperloglog::make_dense(&mut dense).map_err(corrupt)?;
    let seed = rng.bits();
    let mut next_check = 10;
    for added in 1..=ELEMENTS {
        let element = (seed ^ added).to_le_bytes();
        for bytes in [&mut adaptive, &mut dense] {
            let elements = [element.as_slice()].into_iter();
            hyperloglog::add(bytes, elements, sparse_max).map_err(corrupt)?;
        }
        if added == next_check {
            next_check *= 10;
            let estimate = hyperloglog::count(&adaptive).map_err(corrupt)?;
            let error = estimate.abs_diff(added);
            if error as f64 > added as f64 * STANDARD_ERROR * TOLERANCE + SLACK {
                return Err(CommandError::text(format!(
                    "ERR TESTFAILED Too big error. card:{added} abserr:{error}"
                )));
            }
            if registers(&adaptive)? != registers(&dense)? {
                return Err(CommandError::new("ERR TESTFAILED dense/sparse disagree"));
            }
        }
    }
    Ok(())
}

fn registers(bytes: &[u8]) -> Result<Vec<u8>, CommandError> {
    let mut registers = Registers::default();
    registers.merge(bytes).map_err(corrupt)?;
    Ok(registers.values().to_vec())
}
