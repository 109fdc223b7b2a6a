//! Draws rows as groups of bars, in SVG.

use super::{Row, number};

const WIDTH: usize = 800;
const LABEL_WIDTH: usize = 320;
const BAR_MAX: f64 = 420.0;
const BAR_HEIGHT: usize = 13;
const LEGEND_TOP: usize = 36;
const LEGEND_COLUMNS: usize = 5;
const LEGEND_LINE: usize = 18;
const COLOURS: [&str; 5] = ["#b0203c", "#5d6b7a", "#a9b4bf", "#2f6fb0", "#9cc3e8"];

/// Each row has a separate scale, on which its highest median has the full width.
pub(super) fn draw(title: &str, servers: &[String], rows: &[Row]) -> String {
    let rows = Vec::from_iter(rows.iter().filter(|row| row.unit == rows[0].unit));
    let group_height = servers.len() * (BAR_HEIGHT + 1) + 12;
    let rows_top = LEGEND_TOP + servers.len().div_ceil(LEGEND_COLUMNS) * LEGEND_LINE + 8;
    let height = rows_top + rows.len() * group_height;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' font-family='sans-serif' font-size='12'>\n\
         <rect width='100%' height='100%' fill='white'/>\n\
         <text x='10' y='22' font-size='15' font-weight='bold'>{title}, {}</text>\n",
        rows[0].unit.name()
    );
    let bar = |x: usize, y: usize, width: f64, server: usize, label: &str| {
        format!(
            "<rect x='{x}' y='{y}' width='{width:.0}' height='{BAR_HEIGHT}' fill='{}'/><text x='{:.0}' y='{}'>{label}</text>\n",
            COLOURS[server % COLOURS.len()],
            x as f64 + width + 5.0,
            y + 11
        )
    };
    for (server, name) in servers.iter().enumerate() {
        let x = 10 + server % LEGEND_COLUMNS * (WIDTH / LEGEND_COLUMNS);
        let y = LEGEND_TOP + server / LEGEND_COLUMNS * LEGEND_LINE;
        svg += &bar(x, y, 13.0, server, name);
    }
    for (row, top) in rows.iter().zip((rows_top..).step_by(group_height)) {
        let (x, y) = (LABEL_WIDTH - 10, top + group_height / 2 - 2);
        svg += &format!(
            "<text x='{x}' y='{y}' text-anchor='end'>{}</text>\n",
            row.name
        );
        let most = row.medians().fold(0.0, f64::max);
        for (server, value) in row.medians().enumerate() {
            let y = top + server * (BAR_HEIGHT + 1);
            svg += &bar(
                LABEL_WIDTH,
                y,
                BAR_MAX * value / most,
                server,
                &number(value),
            );
        }
    }
    svg + "</svg>\n"
}
