//! Updates a transcript (a file of requests and expected replies) with the server's actual replies.

use std::collections::BTreeMap;

use super::file::{Action, CONFIRMED, Section, Step, Transcript};
use super::reply_text::Comparison;
use super::session::{StepReply, run_section};
use crate::process::ServerProcess;
use crate::resp::{ClientError, Protocol};

/// Returns the text of `transcript` with the replies of `server`. Matching expectations are kept as written. A RESP2
/// section whose replies differ in RESP3 gets a RESP3 copy after it.
pub fn rewritten(transcript: &Transcript, server: &ServerProcess) -> Result<String, ClientError> {
    let mut edits = Edits::default();
    for section in &transcript.sections {
        // `true` also records the replies to requests that have no expected reply yet.
        let result = run_section(section, section.protocol, server.address(), true)?;
        edits.replies(section, &result.replies);
        if result.replies.iter().any(|reply| !reply.accepted) {
            edits.remove_confirmation(section, &transcript.lines);
        }
    }
    let text = edits.apply(&transcript.lines);
    // The second pass starts from the updated RESP2 replies.
    let Ok(transcript) = Transcript::parse(&transcript.path, &text) else {
        return Ok(text);
    };
    let mut edits = Edits::default();
    for title in titles_needing_resp3(&transcript, server)? {
        for section in transcript.sections.iter().filter(|s| s.title == title) {
            let result = run_section(section, Protocol::Resp3, server.address(), true)?;
            edits.add_resp3_copy(section, &result.replies, &transcript.lines);
        }
    }
    Ok(edits.apply(&transcript.lines))
}

/// Returns the titles of RESP2 sections that also run over RESP3 and fail there.
fn titles_needing_resp3(
    transcript: &Transcript,
    server: &ServerProcess,
) -> Result<Vec<String>, ClientError> {
    let mut titles = Vec::new();
    for section in transcript.sections_for(Protocol::Resp3) {
        if section.protocol == Protocol::Resp3 || titles.contains(&section.title) {
            continue;
        }
        let result = run_section(section, Protocol::Resp3, server.address(), true)?;
        if result.replies.iter().any(|reply| !reply.accepted) {
            titles.push(section.title.clone());
        }
    }
    Ok(titles)
}

/// Edits, keyed by line index.
#[derive(Default)]
struct Edits {
    /// Lines to insert before the index.
    inserted: BTreeMap<usize, Vec<String>>,
    /// The exclusive end of the replaced range, and its new lines.
    replaced: BTreeMap<usize, (usize, Vec<String>)>,
}

impl Edits {
    fn replies(&mut self, section: &Section, replies: &[StepReply]) {
        for reply in replies.iter().filter(|reply| !reply.accepted) {
            let step = &section.steps[reply.step];
            let lines = reply_lines(step, reply);
            match &step.action {
                Action::Expect { lines: old, .. } => {
                    self.replaced.insert(step.line, (step.line + old, lines));
                }
                Action::Send(_) => {
                    self.inserted.insert(step.line + 1, lines);
                }
            }
        }
    }

    fn remove_confirmation(&mut self, section: &Section, lines: &[String]) {
        let prefix = format!("# {CONFIRMED}");
        if let Some(line) =
            (section.span.0..section.span.1).find(|&it| lines[it].starts_with(&prefix))
        {
            self.replaced.insert(line, (line + 1, Vec::new()));
        }
    }

    /// Adds a copy of `section` for RESP3 after it.
    fn add_resp3_copy(&mut self, section: &Section, replies: &[StepReply], lines: &[String]) {
        let mut copied = Edits::default();
        copied.replies(section, replies);
        let (start, end) = section.span;
        let mut copy = copied.lines(lines, start, end);
        // The peer has confirmed only the RESP2 replies.
        copy.retain(|line| !line.starts_with(&format!("# {CONFIRMED}")));
        let header = match section.title.as_str() {
            "" => "# resp3".to_owned(),
            title => format!("# resp3: {title}"),
        };
        match copy.first_mut() {
            Some(first) if first.starts_with('#') => *first = header,
            _ => copy.insert(0, header),
        }
        while copy.last().is_some_and(|line| line.trim().is_empty()) {
            copy.pop();
        }
        copy.insert(0, String::new());
        let more = lines[end..].iter().any(|line| !line.trim().is_empty());
        if more {
            copy.push(String::new());
        }
        self.inserted.insert(end, copy);
    }

    fn apply(&self, lines: &[String]) -> String {
        let mut text = self.lines(lines, 0, lines.len()).join("\n");
        text.push('\n');
        text
    }

    fn lines(&self, lines: &[String], start: usize, end: usize) -> Vec<String> {
        let mut out = Vec::new();
        let mut at = start;
        while at <= end {
            out.extend(self.inserted.get(&at).into_iter().flatten().cloned());
            if at == end {
                break;
            }
            match self.replaced.get(&at) {
                Some((next, lines)) => {
                    out.extend(lines.iter().cloned());
                    at = *next;
                }
                None => {
                    out.push(lines[at].clone());
                    at += 1;
                }
            }
        }
        out
    }
}

fn reply_lines(step: &Step, reply: &StepReply) -> Vec<String> {
    let mark = match &step.action {
        Action::Expect {
            comparison: Comparison::AnyOrder(1),
            ..
        } => "~".to_owned(),
        Action::Expect {
            comparison: Comparison::AnyOrder(group),
            ..
        } => format!("~{group}"),
        _ => String::new(),
    };
    let client = &step.client;
    let mut out = Vec::new();
    for (number, reply_text) in std::iter::once(&reply.reply_text)
        .chain(&reply.extra)
        .enumerate()
    {
        for (row, line) in reply_text.lines().iter().enumerate() {
            let mark = if number + row == 0 { mark.as_str() } else { "" };
            out.push(format!("{client}<{mark} {line}"));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn writes_replies_at_their_steps() {
        let text = "b> BLPOP k 0\n> RPUSH k v\nb< *1\nb<   :1\n> PING\n< +PONG\n";
        let transcript = Transcript::parse(Path::new("x"), text).expect("valid transcript");
        let section = &transcript.sections[0];
        let reply = |step, word| StepReply {
            step,
            reply_text: super::super::reply_text::ReplyText::word(word),
            extra: Vec::new(),
            accepted: false,
        };
        let mut edits = Edits::default();
        edits.replies(section, &[reply(1, ":1"), reply(2, "(nil)")]);
        let rewritten = edits.apply(&transcript.lines);
        assert_eq!(
            rewritten,
            "b> BLPOP k 0\n> RPUSH k v\n< :1\nb< (nil)\n> PING\n< +PONG\n"
        );
        let mut edits = Edits::default();
        edits.add_resp3_copy(section, &[reply(4, "+X")], &transcript.lines);
        let doubled = edits.apply(&transcript.lines);
        assert!(
            doubled.starts_with(text) && doubled.contains("\n\n# resp3\nb> BLPOP"),
            "{doubled}"
        );
        assert!(doubled.ends_with("> PING\n< +X\n"), "{doubled}");
    }
}
