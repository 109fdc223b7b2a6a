//! Accepted differences in hash commands.

use super::{ANY_REDIS, Tolerated, is_encoding};

pub(super) const IMPORTED: Tolerated = Tolerated {
    family: "redis",
    versions: ((8, 10), (u32::MAX, 0)),
    reason: "OBJECT ENCODING of a hash created by HIMPORT: Redis uses a template encoding until a field gets a TTL; Almandine \
     uses an ordinary hash",
    ends_round: false,
    matches: |step, ours, theirs| {
        let theirs = |ours_is| {
            ["template-listpack", "template-array"]
                .iter()
                .any(|their| is_encoding(step, ours, theirs, ours_is, their))
        };
        theirs("listpack") || theirs("hashtable")
    },
};

pub(super) const CONDITIONS: Tolerated = Tolerated {
    family: "redis",
    versions: ANY_REDIS,
    reason: "HSETEX and INCREX lack Valkey's NX and XX options",
    ends_round: true,
    matches: |step, _, theirs| {
        let is_condition =
            |word: &Vec<u8>| word.eq_ignore_ascii_case(b"NX") || word.eq_ignore_ascii_case(b"XX");
        let takes_one = matches!(step.name().as_str(), "HSETEX" | "INCREX");
        takes_one && theirs.is_error() && step.request.iter().skip(2).any(is_condition)
    },
};
