//! The entry type of the metric table, and the macro that generates the table.

use super::exposition::{Exposition, Kind};

/// One metric that is specific to Almandine.
#[derive(Debug)]
pub struct Metric {
    pub name: &'static str,
    pub kind: Kind,
    /// The names of the labels of each series.
    pub labels: &'static [&'static str],
    /// The description in `/metrics` and the manual. Only the manual shows its Markdown links.
    pub help: &'static str,
    /// Further sentences for the manual only, in Markdown.
    pub details: Option<&'static str>,
}

impl Metric {
    /// Writes a metric that has no labels.
    pub(super) fn write(&self, value: f64, out: &mut Exposition) {
        self.start(out);
        self.write_series(&[], value, out);
    }

    /// Writes a metric that has no labels, as 1 or 0.
    pub(super) fn write_flag(&self, is_set: bool, out: &mut Exposition) {
        self.write(f64::from(is_set), out);
    }

    /// Starts the family. All of its series must follow before another metric is written.
    pub(super) fn start(&self, out: &mut Exposition) {
        out.family(self.name, self.kind, &without_links(self.help));
    }

    /// Writes one series. `label_values` has the order of `labels`.
    pub(super) fn write_series(&self, label_values: &[&str], value: f64, out: &mut Exposition) {
        debug_assert_eq!(label_values.len(), self.labels.len(), "{}", self.name);
        let names = self.labels.iter().copied();
        let labels: Vec<_> = names.zip(label_values.iter().copied()).collect();
        out.series(self.name, &labels, value);
    }
}

/// Replaces each `[text](target)` with its text.
fn without_links(markdown: &str) -> String {
    let mut plain = String::new();
    let mut rest = markdown;
    while let Some((before, link)) = rest.split_once('[')
        && let Some((text, target)) = link.split_once("](")
        && let Some((_, after)) = target.split_once(')')
    {
        plain.push_str(before);
        plain.push_str(text);
        rest = after;
    }
    plain + rest
}

/// Generates a constant for each entry, and `METRICS`.
macro_rules! metrics {
    (@entry
        name: $name:literal,
        kind: $kind:ident,
        $(labels: [$($label:literal),+],)?
        help: $help:literal,
        $(details: $details:literal,)?
    ) => {
        Metric {
            name: $name,
            kind: $kind,
            labels: &[$($($label),+)?],
            help: $help,
            details: metrics!(@optional $($details)?),
        }
    };
    (@optional) => { None };
    (@optional $text:literal) => { Some($text) };
    ($($constant:ident { $($fields:tt)* })*) => {
        $(pub(super) const $constant: Metric = metrics!(@entry $($fields)*);)*

        /// All entries, in the order of the manual.
        // This list does not name the constants, so the compiler reports an entry that no code writes.
        pub static METRICS: &[Metric] = &[$(metrics!(@entry $($fields)*)),*];
    };
}
pub(super) use metrics;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::metrics::{METRICS, Style};

    #[test]
    fn a_scrape_has_the_labels_and_the_help_without_links() {
        let metric = Metric {
            name: "x",
            kind: Kind::Gauge,
            labels: &["a", "b"],
            help: "A [b c](d.md#e) or [f](g.md) (h).",
            details: Some("Only in the manual."),
        };
        let mut out = Exposition::new(Style::Prometheus);
        metric.start(&mut out);
        metric.write_series(&["1", "2"], 3.0, &mut out);
        assert_eq!(
            out.finish(),
            "# HELP x A b c or f (h).\n# TYPE x gauge\nx{a=\"1\",b=\"2\"} 3\n"
        );
    }

    #[test]
    fn names_are_unique_and_follow_the_conventions() {
        let names: BTreeSet<_> = METRICS.iter().map(|it| it.name).collect();
        assert_eq!(names.len(), METRICS.len());
        for Metric { name, kind, .. } in METRICS {
            assert!(name.starts_with("almandine_"), "{name}");
            assert_eq!(name.ends_with("_total"), *kind == Kind::Counter, "{name}");
        }
    }
}
