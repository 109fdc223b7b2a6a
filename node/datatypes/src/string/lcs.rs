//! LCS: the longest common subsequence of two strings, by dynamic programming over a table of `a * b` bits.

use almandine_catalog::CommandError;
use almandine_storage::StrRef;

use crate::{Call, CommandResult};

/// A run of matching bytes, with its offset in each string.
struct Run {
    a: usize,
    b: usize,
    length: usize,
}

pub(super) fn lcs(call: &mut Call<'_>) -> CommandResult {
    let (args, db) = (call.args, &mut *call.keys);
    let not_a_string = CommandError::new("ERR The specified keys must contain string values");
    let mut read = |i| match db.string(args.at(i)) {
        Ok(value) => Ok(value.map(StrRef::to_vec).unwrap_or_default()),
        Err(_) => Err(not_a_string.clone()),
    };
    let (a, b) = (read(1)?, read(2)?);
    let (mut want_length, mut want_runs, mut with_lengths, mut min_length) =
        (false, false, false, 0);
    let mut i = 3;
    while i < args.len() {
        if args.is(i, "idx") {
            want_runs = true;
        } else if args.is(i, "len") {
            want_length = true;
        } else if args.is(i, "withmatchlen") {
            with_lengths = true;
        } else if args.is(i, "minmatchlen") && i + 1 < args.len() {
            min_length = usize::try_from(args.integer(i + 1)?.max(0)).unwrap_or(usize::MAX);
            i += 1;
        } else {
            return Err(CommandError::SYNTAX);
        }
        i += 1;
    }
    if want_length && want_runs {
        return Err(CommandError::new(
            "ERR If you want both the length and indexes, please just use IDX.",
        ));
    }
    let table = Table::fill(&a, &b, call.params.limits().bulk)?;
    let length = table.length;
    if want_runs {
        reply_runs(call, &table.runs(&a, &b), length, min_length, with_lengths);
    } else if want_length {
        call.reply.length(length);
    } else {
        call.reply.bulk(&table.common(&a, &b));
    }
    Ok(())
}

fn reply_runs(
    call: &mut Call<'_>,
    runs: &[Run],
    length: usize,
    min_length: usize,
    with_lengths: bool,
) {
    let kept = || runs.iter().filter(|run| run.length >= min_length.max(1));
    let reply = &mut call.reply;
    reply.map(2);
    reply.bulk(b"matches");
    reply.array(kept().count());
    for run in kept() {
        reply.array(if with_lengths { 3 } else { 2 });
        for start in [run.a, run.b] {
            reply.array(2);
            reply.length(start);
            reply.length(start + run.length - 1);
        }
        if with_lengths {
            reply.length(run.length);
        }
    }
    reply.bulk(b"len");
    reply.length(length);
}

/// The way back from each pair of positions. The lengths themselves would take 32 times the memory.
struct Table {
    /// Bit `i * width + j` is set if dropping `a[i]` leaves a longer common subsequence than dropping `b[j]`.
    drops_from_a: Vec<u64>,
    width: usize,
    /// The length of the longest common subsequence.
    length: usize,
}

impl Table {
    fn fill(a: &[u8], b: &[u8], limit: u64) -> Result<Self, CommandError> {
        if a.len() >= u32::MAX as usize - 1 || b.len() >= u32::MAX as usize - 1 {
            return Err(CommandError::new("ERR String too long for LCS"));
        }
        // Redis's limit, for its table of 32-bit lengths. It also bounds the time.
        let cells = (a.len() as u64 + 1).saturating_mul(b.len() as u64 + 1);
        if cells.saturating_mul(4) > limit {
            return Err(CommandError::new(
                "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
            ));
        }
        let width = b.len();
        let mut drops_from_a = vec![0_u64; (a.len() * width).div_ceil(64)];
        // The lengths for each prefix of `b`, and the part of `a` that has been read.
        let mut row = vec![0_u32; width];
        for (i, byte) in a.iter().enumerate() {
            let (mut diagonal, mut left) = (0, 0);
            for (at, (other, length)) in (i * width..).zip(b.iter().zip(&mut row)) {
                let above = *length;
                drops_from_a[at / 64] |= u64::from(above > left) << (at % 64);
                left = if byte == other {
                    diagonal + 1
                } else {
                    above.max(left)
                };
                (diagonal, *length) = (above, left);
            }
        }
        Ok(Table {
            drops_from_a,
            width,
            length: row.last().map_or(0, |length| *length as usize),
        })
    }

    fn drops_from_a(&self, i: usize, j: usize) -> bool {
        let at = i * self.width + j;
        self.drops_from_a[at / 64] & (1 << (at % 64)) != 0
    }

    /// Returns the matching runs, from last to first.
    fn runs(&self, a: &[u8], b: &[u8]) -> Vec<Run> {
        let (mut runs, mut i, mut j) = (Vec::<Run>::new(), a.len(), b.len());
        while i > 0 && j > 0 {
            if a[i - 1] == b[j - 1] {
                (i, j) = (i - 1, j - 1);
                match runs.last_mut() {
                    Some(run) if run.a == i + 1 && run.b == j + 1 => {
                        *run = Run {
                            a: i,
                            b: j,
                            length: run.length + 1,
                        };
                    }
                    _ => runs.push(Run {
                        a: i,
                        b: j,
                        length: 1,
                    }),
                }
            } else if self.drops_from_a(i - 1, j - 1) {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        runs
    }

    fn common(&self, a: &[u8], b: &[u8]) -> Vec<u8> {
        self.runs(a, b)
            .iter()
            .rev()
            .flat_map(|run| &a[run.a..run.a + run.length])
            .copied()
            .collect()
    }
}
