//! Encoder for the Prometheus and OpenMetrics text formats.

use std::collections::HashSet;
use std::fmt::Write;

/// The exposition format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// The text format of Prometheus, version 0.0.4.
    Prometheus,
    /// OpenMetrics 1.0.0.
    OpenMetrics,
}

/// The type of a metric family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Summary,
    Histogram,
}

/// A metrics writer. Start a family, then write all of its series.
#[derive(Debug)]
pub(super) struct Exposition {
    text: String,
    style: Style,
    /// Series already written in the current family. A duplicate would invalidate the entire scrape.
    seen: HashSet<String>,
}

/// Label names and values.
pub(super) type Labels<'a> = &'a [(&'a str, &'a str)];

impl Style {
    /// Returns the HTTP Content-Type.
    pub fn content_type(self) -> &'static str {
        match self {
            Style::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
            Style::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

impl Exposition {
    pub(super) fn new(style: Style) -> Exposition {
        Exposition {
            text: String::with_capacity(64 << 10),
            style,
            seen: HashSet::new(),
        }
    }

    /// Starts a family. In OpenMetrics, a counter family drops the `_total` suffix, or has type `unknown` if it lacks
    /// one, and summaries become gauges because their `quantile` labels run from 0 to 100, as in redis_exporter, while
    /// OpenMetrics requires 0 to 1.
    pub(super) fn family(&mut self, name: &str, kind: Kind, help: &str) {
        self.seen.clear();
        let (name, kind) = match (self.style, kind) {
            (Style::Prometheus, Kind::Counter) => (name, "counter"),
            (Style::Prometheus, Kind::Summary) => (name, "summary"),
            (Style::OpenMetrics, Kind::Counter) => match name.strip_suffix("_total") {
                Some(name) => (name, "counter"),
                None => (name, "unknown"),
            },
            (_, Kind::Gauge | Kind::Summary) => (name, "gauge"),
            (_, Kind::Histogram) => (name, "histogram"),
        };
        self.line(format_args!("# HELP {name} {}", self.escaped_help(help)));
        self.line(format_args!("# TYPE {name} {kind}"));
    }

    /// Writes a series of the current family, skipping duplicates.
    pub(super) fn series(&mut self, name: &str, labels: Labels<'_>, value: f64) {
        let mut written = String::new();
        for (label, value) in labels {
            let separator = if written.is_empty() { "" } else { "," };
            write!(written, "{separator}{label}=\"{}\"", escaped(value))
                .expect("writing to a String cannot fail");
        }
        if !self.seen.insert(format!("{name}{{{written}")) {
            return;
        }
        match labels {
            [] => self.line(format_args!("{name} {value}")),
            _ => self.line(format_args!("{name}{{{written}}} {value}")),
        }
    }

    /// Writes a family with a single unlabelled series.
    pub(super) fn single(&mut self, name: &str, kind: Kind, help: &str, value: f64) {
        self.family(name, kind, help);
        self.series(name, &[], value);
    }

    /// Formats the upper bound of a histogram bucket.
    pub(super) fn bucket_bound(&self, bound: u64) -> String {
        match self.style {
            Style::Prometheus => bound.to_string(),
            Style::OpenMetrics => format!("{bound}.0"),
        }
    }

    /// Returns whether the sum and count of a summary must be separate families.
    pub(super) fn splits_summaries(&self) -> bool {
        self.style == Style::OpenMetrics
    }

    /// Returns the encoded text.
    pub(super) fn finish(mut self) -> String {
        if self.style == Style::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
        self.text
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.text, "{line}").expect("writing to a String cannot fail");
    }

    fn escaped_help(&self, help: &str) -> String {
        match self.style {
            Style::Prometheus => help.replace('\\', "\\\\").replace('\n', "\\n"),
            Style::OpenMetrics => escaped(help),
        }
    }
}

/// Escapes `text` for use in double quotes.
fn escaped(text: &str) -> String {
    let text = text.replace('\\', "\\\\").replace('"', "\\\"");
    text.replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(style: Style, write: impl FnOnce(&mut Exposition)) -> String {
        let mut out = Exposition::new(style);
        write(&mut out);
        out.finish()
    }

    #[test]
    fn escapes_labels_and_skips_duplicate_series() {
        let text = written(Style::Prometheus, |out| {
            out.family("x", Kind::Gauge, "A\\B\nC \"D\"");
            out.series("x", &[("a", "\\ \" \n ü"), ("b", "")], 1.5);
            out.series("x", &[("a", "\\ \" \n ü"), ("b", "")], 2.0);
            out.series("x", &[], 3.0);
        });
        assert_eq!(
            text,
            "# HELP x A\\\\B\\nC \"D\"\n# TYPE x gauge\n\
             x{a=\"\\\\ \\\" \\n ü\",b=\"\"} 1.5\nx 3\n"
        );
    }

    #[test]
    fn openmetrics_counter_family_omits_total_suffix() {
        let text = written(Style::OpenMetrics, |out| {
            out.single("a_total", Kind::Counter, "A.", 1.0);
            out.single("total_b", Kind::Counter, "B.", 2.0);
        });
        assert_eq!(
            text,
            "# HELP a A.\n# TYPE a counter\na_total 1\n\
             # HELP total_b B.\n# TYPE total_b unknown\ntotal_b 2\n# EOF\n"
        );
    }
}
