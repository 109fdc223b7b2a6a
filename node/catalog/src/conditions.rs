//! The conditions of EXEC (Valkey 9.2): `IFEQ key value`, `IFNE key value`, `NX key`, `XX key`.

use crate::Args;

/// Returns whether the arguments consist entirely of complete conditions.
pub fn are_valid(args: Args<'_>) -> bool {
    let mut i = 1;
    while let Some((_, width)) = parse_at(args, i) {
        i += width;
    }
    i == args.len()
}

/// Returns the key and argument count of the condition at argument `i`.
pub fn parse_at(args: Args<'_>, i: usize) -> Option<(&[u8], usize)> {
    let width = match () {
        () if args.is(i, "nx") || args.is(i, "xx") => 2,
        () if args.is(i, "ifeq") || args.is(i, "ifne") => 3,
        () => return None,
    };
    args.get(i + width - 1)?;
    Some((args.at(i + 1), width))
}

/// Iterates over the argument index and key of each condition.
pub fn keys(args: Args<'_>) -> impl Iterator<Item = (usize, &[u8])> {
    let mut i = 1;
    std::iter::from_fn(move || {
        let (key, width) = parse_at(args, i)?;
        let index = i + 1;
        i += width;
        Some((index, key))
    })
}
