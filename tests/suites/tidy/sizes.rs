//! Limits on the size of crates and types. Splitting a file does not get around them.

use std::collections::BTreeMap;

use super::{Source, assert_none, sources};

/// Includes comments and blank lines.
const CRATE_LINES_MAX: usize = 50_000;
/// Counts the functions in a type's inherent `impl` blocks. Types of one crate that share a name count together.
const METHODS_MAX: usize = 100;

fn product_lines(source: &Source) -> impl Iterator<Item = &str> {
    let is_product =
        !source.is_test() && source.path.contains("/src/") && !source.path.contains("/testing/");
    let count = if is_product {
        source.first_line_of_tests() - 1
    } else {
        0
    };
    source.text.lines().take(count)
}

/// Returns the type whose top-level inherent `impl` block starts at `line`.
fn implemented_type(line: &str) -> Option<&str> {
    let header = line.strip_prefix("impl")?;
    if header.contains(" for ") {
        return None;
    }
    let mut depth = 0;
    let (_, name) = header.split_once(|letter| {
        depth += i32::from(letter == '<') - i32::from(letter == '>');
        letter == ' ' && depth <= 0
    })?;
    name.split(['<', ' ']).next()
}

fn is_method(line: &str) -> bool {
    line.strip_prefix("    ").is_some_and(|item| {
        !item.starts_with([' ', '/']) && item.split(' ').any(|word| word == "fn")
    })
}

/// Returns the type of each method in `lines`.
fn method_owners<'a>(lines: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    let mut owner = None;
    lines.filter_map(move |line| {
        if line.starts_with("impl") || line.starts_with('}') {
            owner = implemented_type(line);
        }
        owner.filter(|_| is_method(line))
    })
}

fn above(limit: usize, counts: BTreeMap<String, usize>) -> Vec<String> {
    counts
        .into_iter()
        .filter(|(_, count)| *count > limit)
        .map(|(name, count)| format!("{name} has {count}; the limit is {limit}"))
        .collect()
}

#[test]
fn crates_are_small() {
    let mut lines = BTreeMap::new();
    for source in sources() {
        *lines.entry(source.package.to_owned()).or_default() += product_lines(&source).count();
    }
    assert_none("too many product lines", above(CRATE_LINES_MAX, lines));
}

#[test]
fn types_have_few_methods() {
    let mut methods = BTreeMap::new();
    for source in sources() {
        for owner in method_owners(product_lines(&source)) {
            let name = format!("{owner} in {}", source.package);
            *methods.entry(name).or_default() += 1;
        }
    }
    assert_none("too many methods", above(METHODS_MAX, methods));
}

#[test]
fn only_inherent_methods_count() {
    let lines = [
        "impl<I: Into<u8> + Copy> Reader<I> {",
        "    /// Not a fn item.",
        "    pub(in crate::db) const fn read() {",
        "        fn nested() {}",
        "    }",
        "}",
        "impl Drop for Db {",
        "    fn drop(&mut self) {}",
        "}",
        "impl Db {",
        "    fn get() {}",
        "}",
    ];
    assert!(method_owners(lines.into_iter()).eq(["Reader", "Db"]));
}
