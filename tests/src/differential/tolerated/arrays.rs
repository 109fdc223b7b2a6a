//! Accepted differences in array commands.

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
