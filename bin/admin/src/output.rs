//! Terminal output. Results go to standard output; errors, questions and progress go to standard error.
//!
//! Write errors are ignored, so that a closed pipe does not interrupt a task halfway.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

pub(crate) use almandine_health::list;
use anyhow::{Result, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// Escapes control characters, so that a key or a server's reply cannot send commands to the terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars()
        .map(|c| match c.is_control() {
            true => c.escape_default().to_string(),
            false => c.to_string(),
        })
        .collect()
}

/// Formats a key so that it can be pasted into a command.
pub(crate) fn word(bytes: &[u8]) -> String {
    let mut text = Vec::new();
    almandine_protocol::quoting::write_word(&mut text, bytes);
    String::from_utf8_lossy(&text).into_owned()
}

fn write_lines(mut out: impl Write, text: &str) {
    for line in text.split('\n') {
        let _ = writeln!(out, "{}", printable(line));
    }
}

/// Prints a result.
pub(crate) fn line(text: impl Display) {
    write_lines(io::stdout(), &text.to_string());
}

/// Prints a result for scripts.
pub(crate) fn json(value: &impl serde::Serialize) {
    let _ = serde_json::to_writer_pretty(io::stdout(), value);
    line("");
}

pub(crate) fn notice(text: impl Display) {
    write_lines(io::stderr(), &text.to_string());
}

pub(crate) fn error(error: &anyhow::Error) {
    write_lines(io::stderr(), &format!("error: {error:#}"));
}

/// Formats a table without borders.
pub(crate) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = comfy_table::Table::new();
    table
        .load_style(comfy_table::presets::NOTHING)
        .set_header(header);
    for row in rows {
        table.add_row(row.iter().map(|cell| printable(cell)));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

/// Formats a size, such as `1.50 GiB`.
pub(crate) fn bytes(size: u64) -> String {
    indicatif::HumanBytes(size).to_string()
}

/// Formats an upper bound in milliseconds, such as `1.3 s`.
pub(crate) fn seconds(ms: u64) -> String {
    let tenths = ms.div_ceil(100);
    format!("{}.{} s", tenths / 10, tenths % 10)
}

/// Formats a count of a noun that has a regular plural, such as `1,024 slots`.
pub(crate) fn count(number: impl TryInto<u64>, noun: &str) -> String {
    almandine_health::count(number.try_into().unwrap_or(u64::MAX), noun)
}

/// What a progress bar counts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unit {
    Bytes,
    Keys,
    Slots,
}

/// Starts a progress bar. It is drawn only on a terminal, and disappears when it is dropped.
pub(crate) fn progress(label: &str, total: u64, unit: Unit) -> ProgressBar {
    let amount = match unit {
        Unit::Bytes => "{bytes}/{total_bytes}",
        Unit::Keys => "{human_pos}/{human_len} keys",
        Unit::Slots => "{human_pos}/{human_len} slots",
    };
    indicator(
        label,
        total,
        &format!("{{prefix}} {{bar:30}} {amount} {{elapsed}} {{wide_msg}}"),
    )
}

/// Like [`progress`], for work of unknown size.
pub(crate) fn spinner(label: &str) -> ProgressBar {
    indicator(label, 0, "{spinner} {prefix} {elapsed} {wide_msg}")
}

fn indicator(label: &str, total: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the templates are constants");
    let bar = ProgressBar::new(total)
        .with_style(style)
        .with_prefix(printable(label))
        .with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

/// Fails unless the operator answers `yes` on a terminal. Callers skip this with `--yes`.
pub(crate) fn confirm(question: &str) -> Result<()> {
    ensure!(
        io::stdin().is_terminal(),
        "nothing was changed: confirm on a terminal, or pass --yes"
    );
    write!(io::stderr(), "{question} Type yes to continue: ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(answer.trim() == "yes", "cancelled; nothing was changed");
    Ok(())
}
