//! Colours, frames and units. Only the terminal's own palette is used, so light and dark themes both work.

use ratatui::layout::{Alignment, Constraint};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, BorderType, Padding, Row, Table};

use crate::output;

pub(super) const REQUESTS: Color = Color::Cyan;
pub(super) const LATENCY: Color = Color::Magenta;
pub(super) const TRAFFIC: Color = Color::Blue;

/// The width of a panel's borders and padding.
const FRAME_WIDTH: u16 = 4;
const COLUMN_GAP: u16 = 2;

/// Escapes text that comes from a server.
pub(super) fn text(value: impl ToString) -> Span<'static> {
    Span::raw(output::printable(&value.to_string()))
}

pub(super) fn or_dash(value: Option<impl ToString>) -> Span<'static> {
    value.map_or("-".dim(), text)
}

pub(super) fn panel(title: &str) -> Block<'static> {
    Block::bordered()
        .border_type(BorderType::Rounded)
        .border_style(Style::new().dark_gray())
        .padding(Padding::horizontal(1))
        .title(format!(" {title} ").fg(Color::Reset).bold())
}

/// Formats a count or a rate, such as `12.3k`.
pub(super) fn amount(value: f64) -> String {
    match value {
        ..999.5 => format!("{value:.0}"),
        ..999_950.0 => format!("{:.1}k", value / 1e3),
        _ => format!("{:.2}M", value / 1e6),
    }
}

pub(super) fn duration(micros: u64) -> String {
    match micros {
        0..1000 => format!("{micros}µs"),
        1000..1_000_000 => format!("{:.1}ms", micros as f64 / 1e3),
        _ => format!("{:.1}s", micros as f64 / 1e6),
    }
}

pub(super) fn age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

pub(super) fn bandwidth(bytes_per_second: f64) -> String {
    format!("{}/s", output::bytes(bytes_per_second as u64))
}

#[derive(Clone, Copy)]
pub(super) enum Column {
    /// Left-aligned, and as wide as its longest cell.
    Text(&'static str),
    /// Right-aligned, with a fixed width so that the table does not shift between updates.
    Number(&'static str, u16),
    /// Takes the remaining space, and needs at least this width.
    Rest(&'static str, u16),
}

/// Lays out a table for a panel of `width`. Columns are left out in the order of `optional` until the others fit,
/// but those without any value first.
pub(super) fn table<const N: usize>(
    columns: [Column; N],
    optional: &[&str],
    rows: Vec<[Span<'static>; N]>,
    width: u16,
) -> Table<'static> {
    let mut shown: Vec<_> = columns
        .into_iter()
        .enumerate()
        .map(|(index, column)| match column {
            Column::Text(title) => {
                let longest = rows
                    .iter()
                    .map(|row| row[index].width())
                    .fold(title.len(), usize::max);
                (index, title, longest.min(usize::from(width / 2)) as u16)
            }
            Column::Number(title, width) | Column::Rest(title, width) => (index, title, width),
        })
        .collect();
    let is_empty = |&&(index, title, _): &&(usize, &str, u16)| {
        optional.contains(&title) && rows.iter().all(|row| row[index].content == "-")
    };
    let empty = Vec::from_iter(shown.iter().filter(is_empty).map(|it| it.1));
    for dropped in empty.iter().chain(optional) {
        let needed = shown
            .iter()
            .map(|(.., width)| width + COLUMN_GAP)
            .fold(FRAME_WIDTH - COLUMN_GAP, u16::saturating_add);
        shown.retain(|(_, title, _)| needed <= width || title != dropped);
    }
    let cell = |index: usize, span: Span<'static>| {
        Line::from(span).alignment(match columns[index] {
            Column::Number(..) => Alignment::Right,
            _ => Alignment::Left,
        })
    };
    let widths = shown.iter().map(|&(index, _, width)| match columns[index] {
        Column::Rest(..) => Constraint::Fill(1),
        _ => Constraint::Length(width),
    });
    let rows = rows.iter().map(|row| {
        Row::new(
            shown
                .iter()
                .map(|&(index, ..)| cell(index, row[index].clone())),
        )
    });
    let header = Row::new(
        shown
            .iter()
            .map(|&(index, title, _)| cell(index, title.dim())),
    );
    Table::new(rows, widths)
        .header(header)
        .column_spacing(COLUMN_GAP)
}
