//! Runs the command blocks of the manual as a reader would paste them.
//!
//! The `sh` blocks of a page run in order in one shell, in an empty directory and with a private network. A
//! `<!-- setup: COMMANDS -->` line creates state that the reader is assumed to have. A block after `<!-- not run: REASON -->` is only
//! checked for syntax.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use almandine_tests::process::{Directory, Tool, build};
use almandine_tests::repository::{manual_pages, root};

/// Languages of blocks that hold no shell commands.
const OTHER_LANGUAGES: &[&str] = &[
    "text", "conf", "yaml", "json", "python", "js", "go", "rust", "mermaid",
];
/// A PID namespace stops every node of a page when its shell exits.
const NAMESPACES: [&str; 5] = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
/// Enters the directory `$1`, and makes an error reply fail the script.
const PRELUDE: &str = r#"
ip link set lo up
cd "$1"
PATH=$1/.bin:$PATH
unset "${!ALMANDINE_@}"
redis-cli() { command redis-cli -e "$@"; }
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
"#;

const PAGES_AT_ONCE: usize = 5;
const PAGE_TIMEOUT: Duration = Duration::from_secs(240);
const FUNCTIONS: &str = concat!(
    include_str!("../data/manual_load.sh"),
    include_str!("../data/manual_nodes.sh")
);

/// The shell commands of one page.
#[derive(Default)]
struct Commands {
    run: String,
    not_run: String,
}

fn commands(page: &Path) -> Commands {
    let text = fs::read_to_string(page).expect("a readable page");
    let (mut commands, mut is_exempt) = (Commands::default(), false);
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let content = line.trim_start();
        let indent = &line[..line.len() - content.len()];
        is_exempt |= content.starts_with("<!-- not run: ");
        if let Some(setup) = content.strip_prefix("<!-- setup: ") {
            commands.run.extend([setup.trim_end_matches("-->"), "\n"]);
        }
        let Some(language) = content.strip_prefix("```") else {
            continue;
        };
        let block = lines.by_ref().take_while(|line| line.trim() != "```");
        let block: String = block
            .flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"])
            .collect();
        match (language, std::mem::take(&mut is_exempt)) {
            ("sh", false) => commands.run += &block,
            ("sh", true) => commands.not_run += &block,
            _ => assert!(
                OTHER_LANGUAGES.contains(&language),
                "{page:?}: unknown language '{language}'"
            ),
        }
    }
    commands
}

fn pages() -> Vec<PathBuf> {
    let mut pages = manual_pages();
    pages.push(root().join("README.md"));
    pages
}

fn run_page(unshare: &Tool, page: &Path) {
    let dir = Directory::new();
    fs::create_dir(dir.path(".bin")).expect("a new directory");
    symlink(build::almandine(), dir.path(".bin/almandine")).expect("a link to the binary");
    fs::write(
        dir.path(".page"),
        PRELUDE.to_owned() + FUNCTIONS + &commands(page).run,
    )
    .expect("a new file");
    let run = unshare
        .clone()
        .args(["bash", "-e"])
        .args([dir.path(".page"), dir.path("")])
        .run_for(PAGE_TIMEOUT);
    assert!(run.succeeded(), "{page:?}\n{}\n{}", run.out, run.err);
}

#[test]
#[ignore = "needs root, Redis 7, curl, openssl and ip"]
fn command_blocks_work_when_pasted() {
    let unshare = Tool::unshare(&NAMESPACES);
    for name in ["redis-cli", "redis-server", "curl", "openssl", "ip"] {
        Tool::named(name);
    }
    let mut pages = pages();
    pages.retain(|page| !commands(page).run.is_empty());
    assert!(pages.len() >= 10);
    thread::scope(|scope| {
        for pages in pages.chunks(pages.len().div_ceil(PAGES_AT_ONCE)) {
            scope.spawn(|| pages.iter().for_each(|page| run_page(&unshare, page)));
        }
    });
}

#[test]
#[ignore = "needs bash"]
fn exempt_blocks_are_valid_shell() {
    let bash = Tool::named("bash");
    for page in pages() {
        let run = bash
            .clone()
            .args(["-n"])
            .run(commands(&page).not_run.as_bytes());
        assert!(run.succeeded(), "{page:?}: {}", run.err);
    }
}
