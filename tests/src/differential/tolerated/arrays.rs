//! Accepted differences in array commands.

use super::{Tolerated, Value};

pub(super) const ZERO_BYTE: Tolerated = Tolerated {
    family: "redis",
    versions: ((8, 8), (u32::MAX, 0)),
    reason: "ARGREP takes a zero byte in an element for the end that `$` asks for",
    ends_chapter: false,
    is_it: |step, ours, theirs| {
        let (Value::Array(ours), Value::Array(theirs)) = (ours, theirs) else {
            return false;
        };
        step.name() == "ARGREP"
            && step.request.iter().any(|word| word.ends_with(b"$"))
            && ours.iter().all(|found| theirs.contains(found))
    },
};
