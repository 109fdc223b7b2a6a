//! Accepted differences in array commands.
//!
//! `ours` is Almandine's reply to the request in `step`, and `theirs` is Redis's. `ends_round` means that the two
//! datasets may differ afterwards, so the test starts again with empty servers.

use super::{Tolerated, Value};

pub(super) const ZERO_BYTE: Tolerated = Tolerated {
    family: "redis",
    versions: ((8, 8), (u32::MAX, 0)),
    reason: "ARGREP matches `$` at a NUL byte inside an element",
    ends_round: false,
    matches: |step, ours, theirs| {
        let (Value::Array(ours), Value::Array(theirs)) = (ours, theirs) else {
            return false;
        };
        step.name() == "ARGREP"
            && step.request.iter().any(|word| word.ends_with(b"$"))
            && ours.iter().all(|found| theirs.contains(found))
    },
};
