//! The JSON requests that earlier releases have journalled, and that a replay must treat as they did.

use crate::Call;

/// A JSON.MSET was journalled even if a triple had been skipped for its cost, so its replay needs a limit too. This one is
/// above all that was accepted.
pub(super) const VERBATIM_MSET_STEPS: usize = 1 << 33;

/// JSON.CLEAR ignored further arguments, and journalled them.
pub(super) fn ignores_surplus_arguments(call: &Call<'_>) -> bool {
    call.origin.is_replay()
}
