//! Parses a transcript file (requests and their expected replies) into sections and steps.

use std::fmt;
use std::path::{Path, PathBuf};

use super::reply_text::{Comparison, ReplyText};
use super::words;
use crate::process::Identity;
use crate::resp::Protocol;

pub(super) const CONFIRMED: &str = "confirmed ";

/// A parsed file.
#[derive(Debug)]
pub struct Transcript {
    pub path: PathBuf,
    /// In the order of the file.
    pub sections: Vec<Section>,
    /// The source lines.
    pub(super) lines: Vec<String>,
}

/// Steps that start with an empty server and new connections.
#[derive(Debug)]
pub struct Section {
    /// The text after `# resp2:`, possibly empty.
    pub title: String,
    /// The protocol that its header names.
    pub protocol: Protocol,
    /// The peer that last gave these replies, from `# confirmed redis-7.4`.
    pub(super) confirmed_by: Option<String>,
    /// Rules from both the file header and the section.
    pub(super) skip_rules: Vec<SkipRule>,
    pub(super) steps: Vec<Step>,
    /// The section's zero-based, half-open line range, including its header.
    pub(super) span: (usize, usize),
}

/// A directive that skips a section for some servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SkipRule {
    /// `# since 7.2`
    Since((u32, u32)),
    /// `# module ReJSON`
    Module(String),
    /// `# differs redis-7.0: reason`
    Differs { server: String, reason: String },
}

/// A request or an expected reply. `line` is zero-based.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) client: String,
    pub(super) line: usize,
    pub(super) action: Action,
}

#[derive(Debug)]
pub(super) enum Action {
    /// `> CMD`
    Send(Vec<Vec<u8>>),
    /// `< reply`
    Expect {
        reply_text: ReplyText,
        comparison: Comparison,
        /// How many lines the reply has in the file.
        lines: usize,
    },
}

/// An unreadable or malformed transcript file.
#[derive(Debug)]
pub struct ParseError {
    pub path: PathBuf,
    /// One-based line number.
    pub line: usize,
    pub reason: String,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path.display(), self.line, self.reason)
    }
}

impl std::error::Error for ParseError {}

impl Transcript {
    /// Reads the file at `path`.
    pub fn read(path: &Path) -> Result<Transcript, ParseError> {
        let text = std::fs::read_to_string(path).map_err(|error| ParseError {
            path: path.to_owned(),
            line: 0,
            reason: error.to_string(),
        })?;
        Transcript::parse(path, &text)
    }

    /// Reads `text` as the contents of `path`.
    pub fn parse(path: &Path, text: &str) -> Result<Transcript, ParseError> {
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let mut parser = Parser {
            lines: &lines,
            at: 0,
            file_skip_rules: Vec::new(),
            sections: Vec::new(),
        };
        parser.run().map_err(|reason| ParseError {
            path: path.to_owned(),
            line: parser.at + 1,
            reason,
        })?;
        let sections = parser.sections;
        Ok(Transcript {
            path: path.to_owned(),
            sections,
            lines,
        })
    }

    /// Returns the sections to run over `protocol`. For RESP3 these include RESP2 sections without a RESP3 section of
    /// the same title.
    pub fn sections_for(&self, protocol: Protocol) -> impl Iterator<Item = &Section> {
        let has_resp3 = move |title: &str| {
            let is_resp3 = |section: &&Section| section.protocol == Protocol::Resp3;
            self.sections
                .iter()
                .filter(is_resp3)
                .any(|s| s.title == title)
        };
        self.sections.iter().filter(move |section| {
            section.protocol == protocol
                || (section.protocol == Protocol::Resp2 && !has_resp3(&section.title))
        })
    }

    /// Returns an error for the first request that has no expected reply.
    pub fn missing_expectation(&self) -> Option<ParseError> {
        let (line, request) = self
            .sections
            .iter()
            .find_map(Section::missing_expectation)?;
        Some(ParseError {
            path: self.path.clone(),
            line: line + 1,
            reason: format!("no expected reply for {}", words::join(request)),
        })
    }
}

impl Section {
    /// Returns the reason to skip this section for `server`, if any.
    pub fn skip_reason(&self, server: &Identity) -> Option<String> {
        self.skip_rules
            .iter()
            .find_map(|skip_rule| skip_rule.skips(server))
    }

    /// Whether a reply is expected between the step `at` and the next request of the same client.
    pub(super) fn has_expectation(&self, at: usize) -> bool {
        let client = &self.steps[at].client;
        let mut later = self.steps[at + 1..].iter().filter(|s| s.client == *client);
        matches!(
            later.next().map(|step| &step.action),
            Some(Action::Expect { .. })
        )
    }

    pub(super) fn missing_expectation(&self) -> Option<(usize, &[Vec<u8>])> {
        self.steps
            .iter()
            .enumerate()
            .find_map(|(at, step)| match &step.action {
                Action::Send(request) if !self.has_expectation(at) => {
                    Some((step.line, request.as_slice()))
                }
                _ => None,
            })
    }
}

impl SkipRule {
    fn skips(&self, server: &Identity) -> Option<String> {
        match self {
            SkipRule::Since(_) | SkipRule::Module(_) if server.family == "almandine" => None,
            // Valkey's version numbers diverge from Redis's after 7.2.
            SkipRule::Since(since) if server.family == "valkey" => {
                (*since > (7, 2)).then(|| format!("since {}.{}", since.0, since.1))
            }
            SkipRule::Since(since) => {
                (server.version < *since).then(|| format!("since {}.{}", since.0, since.1))
            }
            SkipRule::Module(name) => {
                (!server.modules.contains(name)).then(|| format!("module {name}"))
            }
            SkipRule::Differs {
                server: name,
                reason,
            } => (*name == server.family || *name == server.to_string()).then(|| reason.clone()),
        }
    }
}

struct Parser<'a> {
    lines: &'a [String],
    at: usize,
    file_skip_rules: Vec<SkipRule>,
    sections: Vec<Section>,
}

impl Parser<'_> {
    fn run(&mut self) -> Result<(), String> {
        while let Some(line) = self.lines.get(self.at) {
            match line.strip_prefix('#') {
                Some(comment) => {
                    self.comment(comment.trim())?;
                    self.at += 1;
                }
                None if line.trim().is_empty() => self.at += 1,
                None => self.step()?,
            }
        }
        match self.sections.is_empty() {
            true => Err("empty transcript".to_owned()),
            false => Ok(()),
        }
    }

    fn comment(&mut self, text: &str) -> Result<(), String> {
        if let Some((protocol, title)) = section_header(text) {
            self.open_section(protocol, title);
            return Ok(());
        }
        if let Some(server) = text.strip_prefix(CONFIRMED).filter(|it| !it.contains(' ')) {
            let section = self
                .sections
                .last_mut()
                .ok_or("only a section can be confirmed")?;
            section.confirmed_by = Some(server.to_owned());
            return Ok(());
        }
        let Some(skip_rule) = skip_rule(text)? else {
            return Ok(());
        };
        match self.sections.last_mut() {
            Some(section) => section.skip_rules.push(skip_rule),
            None => self.file_skip_rules.push(skip_rule),
        }
        Ok(())
    }

    fn open_section(&mut self, protocol: Protocol, title: &str) {
        self.sections.push(Section {
            title: title.to_owned(),
            protocol,
            confirmed_by: None,
            skip_rules: self.file_skip_rules.clone(),
            steps: Vec::new(),
            span: (self.at, self.lines.len()),
        });
        if let [.., before, _] = self.sections.as_mut_slice() {
            before.span.1 = self.at;
        }
    }

    fn step(&mut self) -> Result<(), String> {
        if self.sections.is_empty() {
            self.open_section(Protocol::Resp2, "");
        }
        let line = &self.lines[self.at];
        let (client, sign, _) = split_prefix(line).ok_or("neither a request nor a reply")?;
        let (client, first) = (client.to_owned(), self.at);
        let action = match sign {
            '>' => self.request()?,
            _ => self.expectation(&client)?,
        };
        let section = self.sections.last_mut().ok_or("no section")?;
        section.steps.push(Step {
            client,
            line: first,
            action,
        });
        Ok(())
    }

    fn request(&mut self) -> Result<Action, String> {
        let (_, _, text) = split_prefix(&self.lines[self.at]).ok_or("no request")?;
        let args = words::split(text)?;
        if args.is_empty() {
            return Err("an empty request".to_owned());
        }
        self.at += 1;
        Ok(Action::Send(args))
    }

    fn expectation(&mut self, client: &str) -> Result<Action, String> {
        let mut comparison = Comparison::Exact;
        let mut texts = Vec::new();
        for (number, line) in self.lines[self.at..].iter().enumerate() {
            match split_prefix(line) {
                Some((name, '<', text)) if name == client => {
                    let (marked, text) = comparison_mark(text)?;
                    if number == 0 {
                        comparison = marked;
                    }
                    texts.push(text);
                }
                _ => break,
            }
        }
        let (reply_text, lines) = ReplyText::parse(&texts)?;
        self.at += lines;
        Ok(Action::Expect {
            reply_text,
            comparison,
            lines,
        })
    }
}

/// `b> CMD` is `("b", '>', " CMD")`.
fn split_prefix(line: &str) -> Option<(&str, char, &str)> {
    let at = line.find(|c: char| !c.is_ascii_alphanumeric())?;
    let sign = line[at..].chars().next()?;
    (sign == '<' || sign == '>').then(|| (&line[..at], sign, &line[at + 1..]))
}

/// Strips a leading `~`, `~2` or `?` and the following space from an expectation.
fn comparison_mark(text: &str) -> Result<(Comparison, &str), String> {
    let (mark, rest) = match text.split_once(' ') {
        Some((mark, rest)) => (mark, rest),
        None => (text, ""),
    };
    let comparison = match mark {
        "" => Comparison::Exact,
        "?" => Comparison::Pattern,
        "~" => Comparison::AnyOrder(1),
        _ => match mark.strip_prefix('~').and_then(|n| n.parse().ok()) {
            Some(group) if group > 0 => Comparison::AnyOrder(group),
            _ => return Err(format!("a space must follow '<', not {mark:?}")),
        },
    };
    Ok((comparison, rest))
}

fn section_header(text: &str) -> Option<(Protocol, &str)> {
    let (word, title) = match text.split_once(':') {
        Some((word, title)) => (word.trim(), title.trim()),
        None => (text, ""),
    };
    match word {
        "resp2" => Some((Protocol::Resp2, title)),
        "resp3" => Some((Protocol::Resp3, title)),
        _ => None,
    }
}

fn skip_rule(text: &str) -> Result<Option<SkipRule>, String> {
    if let Some(name) = text.strip_prefix("module ").filter(|it| !it.contains(' ')) {
        return Ok(Some(SkipRule::Module(name.to_owned())));
    }
    if let Some(version) = text.strip_prefix("since ") {
        let numbers = version.trim().split_once('.');
        let parsed = numbers.and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
        // A comment may begin with "since" too.
        return Ok(parsed.map(SkipRule::Since));
    }
    let Some(rest) = text.strip_prefix("differs ") else {
        return Ok(None);
    };
    match rest.split_once(':') {
        Some((server, reason)) if !reason.trim().is_empty() => Ok(Some(SkipRule::Differs {
            server: server.trim().to_owned(),
            reason: reason.trim().to_owned(),
        })),
        _ => Err("'# differs SERVER: reason' needs its reason".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Transcript {
        Transcript::parse(Path::new("x.conv"), text).unwrap_or_else(|error| panic!("{error}"))
    }

    const FILE: &str = "# since 7.2\n\n# resp2\n> GET k\n< (nil)\n# resp2: two clients\n# differs redis-7.0: why\n\
        b> BLPOP k 0\n> RPUSH k v\n< :1\nb<~ *2\nb<   \"k\"\nb<   \"v\"\n# resp3: two clients\n> PING\n< +PONG\n";

    #[test]
    fn sections_replace_each_other_by_title() {
        let file = parse(FILE);
        let titles = |protocol| -> Vec<(Protocol, String)> {
            file.sections_for(protocol)
                .map(|section| (section.protocol, section.title.clone()))
                .collect()
        };
        let two = "two clients".to_owned();
        use Protocol::{Resp2, Resp3};
        assert_eq!(
            titles(Resp2),
            [(Resp2, String::new()), (Resp2, two.clone())]
        );
        assert_eq!(titles(Resp3), [(Resp2, String::new()), (Resp3, two)]);
        assert!(file.missing_expectation().is_none());
    }

    #[test]
    fn file_and_section_rules_skip_servers() {
        let file = parse(FILE);
        let server = |family: &str, version| Identity {
            family: family.to_owned(),
            version,
            modules: Vec::new(),
        };
        let skipped = |section: usize, server: &Identity| {
            file.sections[section].skip_reason(server).is_some()
        };
        assert!(skipped(0, &server("redis", (7, 0))));
        assert!(!skipped(0, &server("redis", (8, 2))));
        assert!(!skipped(0, &server("almandine", (0, 0))));
        assert!(!skipped(1, &server("valkey", (9, 1))));
    }

    #[test]
    fn detects_request_without_expectation() {
        assert!(
            parse("> PING\n> PING\n< +PONG\n")
                .missing_expectation()
                .is_some()
        );
        assert!(
            parse("> PING\nb> PING\nb< +PONG\n< +PONG\n")
                .missing_expectation()
                .is_none()
        );
    }

    #[test]
    fn rejects_malformed_files() {
        for bad in [
            "",
            "# only a comment\n",
            "# differs redis-7.0\n> PING\n< +PONG\n",
            "> PING\n<+PONG\n",
            "> GET \"a\n< (nil)\n",
            "> KEYS *\n< *2\n<   \"a\"\n",
            "> KEYS *\n< *1\n< \"a\"\n",
            "hello\n",
        ] {
            assert!(Transcript::parse(Path::new("x"), bad).is_err(), "{bad:?}");
        }
    }
}
