//! LOLWUT: draws a randomly shaded gemstone (almandine is a kind of garnet) and prints the version.

use almandine_catalog::{Flags, Group};
use almandine_storage::Rng;

use crate::commands::{Command, CommandResult, NodeCall, Run};

/// Dimensions of the drawing, in characters.
const ROWS: i64 = 13;
const HALF_WIDTH: i64 = 18;
/// The row at which the gem is widest.
const CROWN_ROWS: i64 = 4;
/// Characters used to shade the facets.
const SHADES: &[u8] = b" .:-=+*#%@";

fn lolwut(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.is(1, "version") && call.args.len() > 2 {
        // Every version draws the same stone.
        call.args.integer(2)?;
    }
    let mut text = stone(call.rng);
    text.push_str(&format!(
        "\nAlmandine ver. {}, Redis ver. {}\n",
        almandine_catalog::VERSION,
        call.params.redis_version
    ));
    call.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

/// Draws a cut gem from the side, with a flat top and a pointed bottom.
fn stone(rng: &mut Rng) -> String {
    let mut facets = [[0_u8; 6]; 4];
    for shade in facets.as_flattened_mut() {
        *shade = SHADES[rng.below(SHADES.len())];
    }
    let mut text = String::new();
    for row in 0..ROWS {
        let half = half_width(row);
        let indent = (HALF_WIDTH - half) as usize;
        text.push_str(&" ".repeat(indent + 2));
        for column in -half..=half {
            text.push(match (row, column) {
                (_, column) if column.abs() == half => edge(row, column),
                (0 | CROWN_ROWS, _) => '_',
                _ => char::from(facets[facet_row(row)][facet_column(column, half)]),
            });
        }
        text.push('\n');
    }
    text
}

/// Returns half the width of a row. It grows until `CROWN_ROWS` and then shrinks to zero.
fn half_width(row: i64) -> i64 {
    if row <= CROWN_ROWS {
        HALF_WIDTH - (CROWN_ROWS - row) * 2
    } else {
        HALF_WIDTH * (ROWS - 1 - row) / (ROWS - 1 - CROWN_ROWS)
    }
}

fn edge(row: i64, column: i64) -> char {
    match (row, column) {
        (_, 0) => 'V',
        (row, column) if (row <= CROWN_ROWS) == (column < 0) => '/',
        _ => '\\',
    }
}

fn facet_row(row: i64) -> usize {
    match row {
        ..3 => 0,
        3..=CROWN_ROWS => 1,
        5..8 => 2,
        _ => 3,
    }
}

/// Returns which of a row's six facets contains `column`.
fn facet_column(column: i64, half: i64) -> usize {
    usize::try_from((column + half) * 6 / (2 * half + 1)).unwrap_or_default()
}

pub(super) const LOLWUT: Command = Command {
    name: "lolwut",
    arity: -1,
    flags: Flags::FAST.union(Flags::READONLY),
    group: Group::Server,
    since: "5.0.0",
    summary: "Draws a picture and prints the server version.",
    complexity: "O(1)",
    args: "[VERSION version:integer]",
    run: Run::Node(lolwut),
    ..Command::DEFAULTS
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outline_is_independent_of_seed() {
        for seed in 0..100 {
            let stone = stone(&mut Rng::new(seed));
            let rows: Vec<&str> = stone.lines().collect();
            assert_eq!(rows.len() as i64, ROWS);
            let widest = rows.iter().map(|row| row.len()).max();
            assert_eq!(widest, Some(rows[CROWN_ROWS as usize].len()));
            assert_eq!(rows[ROWS as usize - 1].trim(), "V");
            for row in &rows[..ROWS as usize - 1] {
                let row = row.trim_start().as_bytes();
                assert!(
                    matches!((row[0], row[row.len() - 1]), (b'/', b'\\') | (b'\\', b'/')),
                    "{stone}"
                );
            }
        }
    }
}
