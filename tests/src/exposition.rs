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
    pub fn read_open(text: &str) -> Result<Exposition, String> {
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

fn read(text: &str, is_open: bool) -> Result<Exposition, String> {
    if !text.ends_with('\n') || text.contains('\r') {
        return Err("lines end with a line feed, all of them".into());
    }
    let mut all = Exposition::default();
    let (mut helped, mut family) = (None, None);
    for line in text.lines() {
        let wrong = |why: &str| Err(format!("{why}: {line}"));
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, words) = help.split_once(' ').unwrap_or((help, ""));
            if words.is_empty() || helped.is_some() {
                return wrong("a help without words, or a second one");
            }
            helped = Some(name.to_owned());
        } else if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').unwrap_or((kind, ""));
            if helped.take().as_deref() != Some(name) || !is_name(name) {
                return wrong("a type that does not follow its help");
            }
            let kinds = ["counter", "gauge", "histogram", "summary", "unknown"];
            if !kinds.contains(&kind) || (kind == "unknown" && !is_open) {
                return wrong("no type");
            }
            if all.types.insert(name.into(), kind.into()).is_some() {
                return wrong("a family for the second time");
            }
            family = Some((name.to_owned(), kind.to_owned()));
        } else {
            let Some((name, kind)) = &family else {
                return wrong("a series without a family");
            };
            let (series, value) = line.rsplit_once(' ').unwrap_or((line, ""));
            let own = series.split('{').next().unwrap_or_default();
            if !belongs(own, name, kind, is_open) {
                return wrong("a series of another family");
            }
            check_labels(&series[own.len()..]).map_err(|why| format!("{why}: {line}"))?;
            let value: f64 = value.parse().map_err(|_| format!("no number: {line}"))?;
            if kind == "counter" && !(value >= 0.0 && value.is_finite()) {
                return wrong("a counter below nothing");
            }
            if all.series.insert(series.into(), value).is_some() {
                return wrong("a series for the second time");
            }
        }
    }
    match helped {
        Some(name) => Err(format!("a help without a type: {name}")),
        None => Ok(all),
    }
}

fn belongs(series: &str, family: &str, kind: &str, is_open: bool) -> bool {
    let Some(end) = series.strip_prefix(family) else {
        return false;
    };
    match kind {
        "counter" if is_open => end == "_total",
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
    let mut rest = labels.strip_prefix('{').ok_or("no labels")?;
    let mut seen = Vec::new();
    loop {
        let (name, after) = rest.split_once("=\"").ok_or("a label without a value")?;
        if !is_name(name) || seen.contains(&name) {
            return Err("no name of a label, or a second one");
        }
        seen.push(name);
        let mut chars = after.char_indices();
        let end = loop {
            match chars.next() {
                Some((end, '"')) => break end,
                Some((_, '\\')) if matches!(chars.next(), Some((_, '\\' | '"' | 'n'))) => {}
                Some((_, '\\')) | None => return Err("a value that does not end well"),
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
    fn what_breaks_a_rule_is_found() {
        let good = "# HELP a A.\n# TYPE a counter\na{b=\"\\\"\\\\\\n\",c=\"}\"} 1\na 2\n";
        let read = Exposition::read(good).expect("a good text");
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
        assert!(Exposition::read_open(good).is_err());
        let open = good.replace("a{", "a_total{").replace("a 2", "a_total 2") + "# EOF\n";
        assert!(Exposition::read_open(&open).is_ok());
    }
}
