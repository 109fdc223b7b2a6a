//! Checks that the generated sections of the docs are current (`UPDATE_EXPECT=1` rewrites them) and that all links
//! resolve.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use almandine_catalog::params::{Change, Param, Successor, Support, TABLE};
use almandine_engine::commands::table;
use almandine_monitoring::metrics::METRICS;
use almandine_tests::facts;
use almandine_tests::repository::{manual_pages, root};

#[test]
fn parameter_reference_is_current() {
    check_section(
        "docs/reference/configuration.md",
        "parameters",
        &parameters(),
    );
}

#[test]
fn command_reference_is_current() {
    check_section("docs/reference/commands.md", "commands", &commands());
}

#[test]
fn metric_reference_is_current() {
    check_section("docs/reference/monitoring.md", "metrics", &metrics());
}

#[test]
fn links_resolve() {
    let mut broken = Vec::new();
    for page in pages() {
        let folder = page.parent().expect("a page has a parent directory");
        for link in links(&read(&page)) {
            let (file, heading) = link.split_once('#').unwrap_or((&link, ""));
            let target = match file {
                "" => page.clone(),
                file => folder.join(file),
            };
            let is_good = target.exists()
                && (heading.is_empty() || anchors(&read(&target)).iter().any(|it| it == heading));
            if !is_good {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn summary_lists_every_page() {
    let docs = root().join("docs");
    let listed: BTreeSet<PathBuf> = links(&read(&docs.join("SUMMARY.md")))
        .map(|link| docs.join(link))
        .collect();
    let mut missing = manual_pages();
    missing.retain(|page| !listed.contains(page) && !page.ends_with("SUMMARY.md"));
    assert!(missing.is_empty(), "docs/SUMMARY.md lacks {missing:?}");
}

#[test]
fn every_alert_names_a_runbook_that_mentions_it() {
    let rules = read(&root().join("deploy/monitoring/alerts.yml"));
    for rule in rules.split("- alert: ").skip(1) {
        let mut lines = rule.lines().map(str::trim);
        let name = lines.next().expect("the name of the alert");
        let page = lines.find_map(|line| line.strip_prefix("runbook: "));
        let page = page.unwrap_or_else(|| panic!("{name} names no runbook"));
        let text = read(&root().join(page));
        assert!(text.contains(name), "{page} does not mention {name}");
    }
}

fn read(page: &Path) -> String {
    fs::read_to_string(page).unwrap_or_else(|error| panic!("{}: {error}", page.display()))
}

/// Returns the paths of all documentation pages.
fn pages() -> Vec<PathBuf> {
    let docs = manual_pages().into_iter();
    let top_level = [
        "README.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "tests/README.md",
    ];
    docs.chain(top_level.map(|page| root().join(page)))
        .collect()
}

/// Returns the lines outside code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_example = false;
    text.lines().filter(move |line| {
        let is_fence = line.starts_with("```");
        is_example ^= is_fence;
        !is_fence && !is_example
    })
}

/// Returns the targets of all relative links.
fn links(text: &str) -> impl Iterator<Item = String> {
    let targets = prose(text).flat_map(|line| line.split("](").skip(1));
    let targets = targets.filter_map(|rest| Some(rest.split_once(')')?.0.to_owned()));
    targets.filter(|target| !target.contains("://"))
}

/// Returns the anchor of each heading.
fn anchors(text: &str) -> Vec<String> {
    let headings = prose(text).filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = words
            .chars()
            .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect()
    };
    headings.map(anchor).collect()
}

/// Compares the section of `page` between the `name` markers with `text`, or rewrites it if `UPDATE_EXPECT` is set.
fn check_section(page: &str, name: &str, text: &str) {
    let path = root().join(page);
    let content = read(&path);
    let (begin, end) = (format!("<!-- {name}:"), format!("<!-- /{name} -->"));
    let (before, rest) = content.split_once(&begin).expect("the page has the marker");
    let (marker, rest) = rest.split_once('\n').expect("a marker ends its line");
    let (old, after) = rest.split_once(&end).expect("the page has the end marker");
    if old == text {
        return;
    }
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(
            &path,
            format!("{before}{begin}{marker}\n{text}{end}{after}"),
        )
        .expect("the page is writable");
        return;
    }
    let wrong = old.lines().zip(text.lines()).find(|(old, new)| old != new);
    panic!(
        "the {name} of {page} are stale, first at {wrong:#?}; run this test with UPDATE_EXPECT=1"
    );
}

/// Renders the table of supported and missing commands by group.
fn commands() -> String {
    let ours: Vec<String> = table::index()
        .ids()
        .map(|id| table::entry(id).name.to_owned())
        .collect();
    let mut groups: BTreeMap<String, [BTreeSet<String>; 2]> = BTreeMap::new();
    for command in table::all() {
        let [supported, _] = groups
            .entry(row_name(command.group.name(), command.name))
            .or_default();
        supported.insert(command.name.to_owned());
    }
    for entry in facts::read() {
        // List a missing container command once, not once per subcommand.
        let is_parent_missing =
            entry.name != entry.command() && !ours.iter().any(|name| name == entry.command());
        if !is_parent_missing && !ours.contains(&entry.name) {
            let [_, missing] = groups
                .entry(row_name(&entry.group, &entry.name))
                .or_default();
            missing.insert(entry.name.replace('|', " "));
        }
    }
    let mut text = String::from(
        "\n| group | commands | in Redis 8.10 or Valkey 9.1, but not supported |\n|---|---|---|\n",
    );
    for (group, sets) in groups {
        let [supported, missing] = sets.map(|names| {
            let names: Vec<String> = names.iter().map(|name| name.to_uppercase()).collect();
            names.join(", ")
        });
        text.push_str(&format!("| {group} | {supported} | {missing} |\n"));
    }
    text.push('\n');
    text
}

/// Divides the commands that Redis has in modules by their data type.
fn row_name(group: &str, command: &str) -> String {
    match (group, command.split_once('.')) {
        ("module", _) if command.starts_with('_') => "ft (internal)",
        ("module", Some((prefix, _))) => prefix,
        ("module", None) => "vector-set",
        _ => group,
    }
    .to_lowercase()
}

fn metrics() -> String {
    let mut text = String::from("\n| metric | type | meaning |\n|---|---|---|\n");
    for metric in METRICS {
        let name = match metric.labels {
            [] => metric.name.to_owned(),
            labels => format!("{}{{{}}}", metric.name, labels.join(",")),
        };
        let kind = format!("{:?}", metric.kind).to_lowercase();
        let meaning = match metric.details {
            Some(details) => format!("{} {details}", metric.help),
            None => metric.help.to_owned(),
        };
        text.push_str(&format!("| `{name}` | {kind} | {meaning} |\n"));
    }
    text.push('\n');
    text
}

fn parameters() -> String {
    let mut text = String::new();
    for section in sections() {
        let mut supported = params_in(section, |support| support == Support::Works).peekable();
        if supported.peek().is_none() {
            continue;
        }
        text.push_str(&format!("\n### {section}\n\n| parameter | default | values | live | meaning |\n|---|---|---|---|---|\n"));
        supported.for_each(|param| text.push_str(&row(param)));
    }
    successor_rules(&mut text);
    text.push_str("\n### Accepted without effect\n\nTools and existing configuration files set these. They are stored and reported, and the log notes that they have no effect.\n\n");
    by_reason(&mut text, |support| match support {
        Support::Inert(why) => Some(why),
        _ => None,
    });
    text.push_str("\n### Refused\n\nAny value other than the default is an error, because ignoring it would endanger data or security.\n\n");
    by_reason(&mut text, |support| match support {
        Support::Refused(why) => Some(why),
        _ => None,
    });
    text.push('\n');
    text
}

fn successor_rules(text: &mut String) {
    text.push_str(
        "\n### Parameters of a successor\n\nA replica or a standby has a [defect](../guides/runbooks/defects.md) unless its values compare \
         with its primary's as follows. The `tls-*` parameters count only with a `tls-port`, `maxmemory-policy` only with a `maxmemory`, `appendfsync` only with an AOF, and `save` only \
         without one. The replica class of `client-output-buffer-limit` does not count. Other parameters may differ, as long as the data fits, \
         users can log in and links can be opened.\n\n| the successor's value must be | parameters |\n|---|---|\n",
    );
    let mut rules: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for param in TABLE {
        let rule = match param.successor {
            Successor::Free | Successor::Rehearsed => continue,
            Successor::Equal => "equal".to_owned(),
            Successor::AtLeast => "at least as large".to_owned(),
            Successor::Limit => "at least as large, where 0 is the largest".to_owned(),
            Successor::Enabled => "on, if the primary's is".to_owned(),
            Successor::Includes => "a list with all of the primary's words".to_owned(),
            Successor::Ranked(order) => format!("the same or later in `{}`", order.join("`, `")),
        };
        rules
            .entry(rule)
            .or_default()
            .push(format!("`{}`", param.name));
    }
    for (rule, names) in rules {
        text.push_str(&format!("| {rule} | {} |\n", names.join(", ")));
    }
}

fn sections() -> Vec<&'static str> {
    let mut sections: Vec<&str> = TABLE.iter().map(|param| param.section).collect();
    sections.dedup();
    sections
}

fn params_in(
    section: &str,
    is_wanted: impl Fn(Support) -> bool,
) -> impl Iterator<Item = &'static Param> {
    TABLE
        .iter()
        .filter(move |param| param.section == section && is_wanted(param.support))
}

fn row(param: &Param) -> String {
    let live = match param.change {
        Change::Live => "yes",
        Change::Startup => "",
        Change::Protected => "protected",
    };
    let default = match param.default {
        "" => String::new(),
        default => format!("`{default}`"),
    };
    let cells = [
        names(param),
        default,
        param.synopsis(),
        live.to_owned(),
        param.doc.to_owned(),
    ];
    format!(
        "| {} |\n",
        cells.map(|cell| cell.replace('|', "\\|")).join(" | ")
    )
}

fn names(param: &Param) -> String {
    let names: Vec<String> = param.names().map(|name| format!("`{name}`")).collect();
    names.join(", ")
}

/// Appends one line of parameters per reason, in table order.
fn by_reason(text: &mut String, reason: impl Fn(Support) -> Option<&'static str>) {
    let mut reasons: Vec<(&str, Vec<String>)> = Vec::new();
    for param in TABLE {
        let Some(why) = reason(param.support) else {
            continue;
        };
        match reasons.iter_mut().find(|(other, _)| *other == why) {
            Some((_, names)) => names.push(format!("`{}`", param.name)),
            None => reasons.push((why, vec![format!("`{}`", param.name)])),
        }
    }
    for (why, names) in reasons {
        text.push_str(&format!("- {why}: {}\n", names.join(", ")));
    }
}
