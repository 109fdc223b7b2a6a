//! Checks that the generated sections of the docs are current (`UPDATE_EXPECT=1` rewrites them) and that all links
//! resolve.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use almandine_catalog::params::{Change, Effect, Param, TABLE};
use almandine_engine::commands::table;
use almandine_tests::facts;

#[test]
fn the_parameters_are_those_of_the_table() {
    section_is("docs/configuration.md", "parameters", &parameters());
}

#[test]
fn the_commands_are_those_of_the_table() {
    section_is("docs/commands.md", "commands", &commands());
}

#[test]
fn links_lead_to_pages_and_their_headings() {
    let mut broken = Vec::new();
    for page in pages() {
        let folder = page.parent().expect("a page lies in a folder");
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
fn the_readme_leads_to_every_page() {
    let linked: BTreeSet<String> = links(&read(&root().join("README.md"))).collect();
    let all = pages().into_iter().filter_map(|page| {
        let page = page.strip_prefix(root()).ok()?.to_str()?.to_owned();
        page.starts_with("docs/").then_some(page)
    });
    let missing: Vec<String> = all.filter(|page| !linked.contains(page)).collect();
    assert!(missing.is_empty(), "the README does not name {missing:?}");
}

fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    root.expect("this crate lies in the workspace").to_owned()
}

fn read(page: &Path) -> String {
    fs::read_to_string(page).unwrap_or_else(|error| panic!("{}: {error}", page.display()))
}

/// Returns the paths of all documentation pages.
fn pages() -> Vec<PathBuf> {
    let docs = fs::read_dir(root().join("docs")).expect("the folder of the manual");
    let docs = docs.map(|entry| entry.expect("an entry").path());
    let others = ["README.md", "CONTRIBUTING.md", "tests/README.md"];
    docs.chain(others.map(|page| root().join(page))).collect()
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
fn section_is(page: &str, name: &str, text: &str) {
    let path = root().join(page);
    let whole = read(&path);
    let (begin, end) = (format!("<!-- {name}:"), format!("<!-- /{name} -->"));
    let (before, rest) = whole.split_once(&begin).expect("the page has the marker");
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
        let [have, _] = groups.entry(command.group.name().to_owned()).or_default();
        have.insert(command.name.to_owned());
    }
    for fact in facts::read() {
        // List a missing container command once, not once per subcommand.
        let is_told =
            fact.name != fact.command() && !ours.iter().any(|name| name == fact.command());
        if !is_told && !ours.contains(&fact.name) {
            let [_, miss] = groups.entry(fact.group).or_default();
            miss.insert(fact.name.replace('|', " "));
        }
    }
    let mut text = String::from(
        "\n| group | commands | of Redis 8.10 or Valkey 9.1, not here |\n|---|---|---|\n",
    );
    for (group, sets) in groups {
        let [have, miss] = sets.map(|names| {
            let names: Vec<String> = names.iter().map(|name| name.to_uppercase()).collect();
            names.join(", ")
        });
        text.push_str(&format!("| {group} | {have} | {miss} |\n"));
    }
    text.push('\n');
    text
}

fn parameters() -> String {
    let mut text = String::new();
    for section in sections() {
        let mut works = of(section, |effect| effect == Effect::Works).peekable();
        if works.peek().is_none() {
            continue;
        }
        text.push_str(&format!("\n### {section}\n\n| parameter | default | values | live | meaning |\n|---|---|---|---|---|\n"));
        works.for_each(|param| text.push_str(&row(param)));
    }
    text.push_str("\n### Accepted without effect\n\nTools and old files set them; they are kept and printed, and the log says that nothing follows.\n\n");
    by_reason(&mut text, |effect| match effect {
        Effect::Inert(why) => Some(why),
        _ => None,
    });
    text.push_str("\n### Refused\n\nA value other than the default is an error: to accept it would mislead.\n\n");
    by_reason(&mut text, |effect| match effect {
        Effect::Refused(why) => Some(why),
        _ => None,
    });
    text.push('\n');
    text
}

fn sections() -> Vec<&'static str> {
    let mut sections: Vec<&str> = TABLE.iter().map(|param| param.section).collect();
    sections.dedup();
    sections
}

fn of(section: &str, is_wanted: impl Fn(Effect) -> bool) -> impl Iterator<Item = &'static Param> {
    TABLE
        .iter()
        .filter(move |param| param.section == section && is_wanted(param.effect))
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
fn by_reason(text: &mut String, reason: impl Fn(Effect) -> Option<&'static str>) {
    let mut reasons: Vec<(&str, Vec<String>)> = Vec::new();
    for param in TABLE {
        let Some(why) = reason(param.effect) else {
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
