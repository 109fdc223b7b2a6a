//! A strict parser for the Prometheus text format and OpenMetrics.

use std::collections::BTreeMap;

/// A parsed scrape. Series are keyed by their name and labels as written.
#[derive(Debug, Default)]
pub struct Exposition {
    /// Values by series.
    pub series: BTreeMap<String, f64>,
    /// Types by family.
    pub types: BTreeMap<String, String>,
}

impl Exposition {
    /// Reads the text format 0.0.4.
    ///
    /// # Errors
    /// The first line that breaks a rule.
    pub fn read(text: &str) -> Result<Exposition, String> {
        read(text, false)
    }

    /// Reads OpenMetrics 1.0.0.
    ///
    /// # Errors
    /// The first line that breaks a rule.
    pub fn read_openmetrics(text: &str) -> Result<Exposition, String> {
        let text = text.strip_suffix("# EOF\n").ok_or("no # EOF at the end")?;
        read(text, true)
    }

    /// Whether there is a series of this name, with any labels.
    pub fn has(&self, name: &str) -> bool {
        self.series
            .keys()
            .any(|series| series.split('{').next() == Some(name))
    }
}

fn read(text: &str, is_openmetrics: bool) -> Result<Exposition, String> {
    if !text.ends_with('\n') || text.contains('\r') {
        return Err("every line must end with a line feed".into());
    }
    let mut all = Exposition::default();
    let (mut pending_help, mut family) = (None, None);
    for line in text.lines() {
        let invalid = |reason: &str| Err(format!("{reason}: {line}"));
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, words) = help.split_once(' ').unwrap_or((help, ""));
            if words.is_empty() || pending_help.is_some() {
                return invalid("empty or repeated HELP");
            }
            pending_help = Some(name.to_owned());
        } else if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').unwrap_or((kind, ""));
            if pending_help.take().as_deref() != Some(name) || !is_name(name) {
                return invalid("TYPE does not follow its HELP");
            }
            let kinds = ["counter", "gauge", "histogram", "summary", "unknown"];
            if !kinds.contains(&kind) || (kind == "unknown" && !is_openmetrics) {
                return invalid("invalid type");
            }
            if all.types.insert(name.into(), kind.into()).is_some() {
                return invalid("duplicate family");
            }
            family = Some((name.to_owned(), kind.to_owned()));
        } else {
            let Some((name, kind)) = &family else {
                return invalid("a series without a family");
            };
            let (series, value) = line.rsplit_once(' ').unwrap_or((line, ""));
            let metric = series.split('{').next().unwrap_or_default();
            if !belongs(metric, name, kind, is_openmetrics) {
                return invalid("a series of another family");
            }
            check_labels(&series[metric.len()..]).map_err(|reason| format!("{reason}: {line}"))?;
            let value: f64 = value
                .parse()
                .map_err(|_| format!("invalid number: {line}"))?;
            if kind == "counter" && !(value >= 0.0 && value.is_finite()) {
                return invalid("negative or non-finite counter");
            }
            if all.series.insert(series.into(), value).is_some() {
                return invalid("duplicate series");
            }
        }
    }
    match pending_help {
        Some(name) => Err(format!("HELP without TYPE: {name}")),
        None => Ok(all),
    }
}

fn belongs(series: &str, family: &str, kind: &str, is_openmetrics: bool) -> bool {
    let Some(end) = series.strip_prefix(family) else {
        return false;
    };
    match kind {
        "counter" if is_openmetrics => end == "_total",
        "histogram" => ["_bucket", "_sum", "_count"].contains(&end),
        "summary" => ["", "_sum", "_count"].contains(&end),
        _ => end.is_empty(),
    }
}

fn is_name(text: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_';
    text.starts_with(is_letter) && text.chars().all(|c| is_letter(c) || c.is_ascii_digit())
}

/// Validates an optional `{name="value",...}`. Only quotes, backslashes and line feeds may be escaped.
fn check_labels(labels: &str) -> Result<(), &'static str> {
    if labels.is_empty() {
        return Ok(());
    }
    let mut rest = labels.strip_prefix('{').ok_or("malformed labels")?;
    let mut seen = Vec::new();
    loop {
        let (name, after) = rest.split_once("=\"").ok_or("a label without a value")?;
        if !is_name(name) || seen.contains(&name) {
            return Err("invalid or duplicate label name");
        }
        seen.push(name);
        let mut chars = after.char_indices();
        let end = loop {
            match chars.next() {
                Some((end, '"')) => break end,
                Some((_, '\\')) if matches!(chars.next(), Some((_, '\\' | '"' | 'n'))) => {}
                Some((_, '\\')) | None => return Err("unterminated label value or invalid escape"),
                Some(_) => {}
            }
        };
        match &after[end + 1..] {
            "}" => return Ok(()),
            more => rest = more.strip_prefix(',').ok_or("labels without a comma")?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_malformed_input() {
        let good = "# HELP a A.\n# TYPE a counter\na{b=\"\\\"\\\\\\n\",c=\"}\"} 1\na 2\n";
        let read = Exposition::read(good).expect("valid exposition");
        assert!(read.has("a") && !read.has("b"));
        assert_eq!(read.series.len(), 2);
        for (old, new) in [
            ("a 2\n", "a 2"),
            ("a 2", "a two"),
            ("a 2", "b 2"),
            ("a 2", "a -2"),
            ("a 2", "a{b=\"\\\"\\\\\\n\",c=\"}\"} 2"),
            ("\\n", "\\t"),
            ("c=", "b="),
            ("\",c", "\"c"),
            ("counter", "unknown"),
            ("# TYPE a", "# TYPE b"),
            ("# HELP a A.\n", ""),
            ("# HELP a A.", "# HELP a"),
        ] {
            let bad = good.replacen(old, new, 1);
            assert_ne!(bad, good);
            assert!(Exposition::read(&bad).is_err(), "{bad}");
        }
        assert!(Exposition::read(&format!("{good}{good}")).is_err());
        assert!(Exposition::read_openmetrics(good).is_err());
        let open = good.replace("a{", "a_total{").replace("a 2", "a_total 2") + "# EOF\n";
        assert!(Exposition::read_openmetrics(&open).is_ok());
    }
}
