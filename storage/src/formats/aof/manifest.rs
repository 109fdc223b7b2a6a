//! The AOF manifest: one line per file, `file NAME seq N type b|h|i [startoffset N] [preamble N] [checksums crc32c]`.
//!
//! Replication IDs are stored in comments, which Redis ignores: `# stream ID until OFFSET` for each previous ID, and `#
//! stream ID` for the current one. So is the [`Coverage`].
//!
//! A server that knows no checksums takes their lines for part of the stream, and so computes too high an offset. While
//! the last increment has checksums, the IDs are therefore spelled `# stream-id`, which hides them from such a server, and
//! it reads [`BEHIND_FOR_OTHERS`] as [`Coverage::Behind`].

use almandine_platform::fs::SEPARATORS;

/// Maximum file name length in bytes, as on common file systems. Such a name fits in a line even when escaped.
const NAME_MAX: usize = 255;
const FROM_EMPTY: &str = "# from-empty";
/// Has no meaning for a server that knows checksums.
const BEHIND_FOR_OTHERS: &str = "#behind";
const CHECKSUMS: &str = "crc32c";

/// The role of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// `b`: a point-in-time snapshot.
    Base,
    /// `i`: writes made after the base.
    Increment,
    /// `h`: obsolete and awaiting deletion.
    History,
}

/// A file listed in the manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// File name within the AOF directory.
    pub file: String,
    /// Sequence number, counted separately for bases and increments.
    pub seq: u64,
    pub kind: FileKind,
    /// Replication offset of the first byte after the preamble, if known.
    pub start_offset: Option<u64>,
    /// Number of leading bytes that are not part of the replication stream.
    pub preamble: u64,
    /// Whether each batch is followed by a checksum. The file's annotations are then not part of the stream.
    pub has_checksums: bool,
}

/// The files that make up the AOF.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The snapshot that the increments follow.
    pub base: Option<Segment>,
    /// Increments in load order; the last one receives appends.
    pub increments: Vec<Segment>,
    /// Obsolete files awaiting deletion.
    pub history: Vec<Segment>,
    /// Replication IDs, oldest first; empty if unknown.
    pub id_spans: Vec<IdSpan>,
    pub coverage: Coverage,
    /// `# from-empty`: there is no base because the dataset was empty, and not because the base is still missing.
    pub starts_empty: bool,
    pub snapshot: Option<KnownSnapshot>,
}

/// `# snapshot NAME FINGERPRINT OFFSET`: the snapshot file that the writer of the AOF has last found or saved. The AOF
/// is at least as new as that file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownSnapshot {
    pub name: String,
    /// Identifies the contents.
    pub fingerprint: String,
    /// No snapshot that the writer saves later has a lower replication offset.
    pub offset: u64,
}

/// Whether the files hold the node's latest writes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Coverage {
    /// They hold every write that the node has acknowledged, barring a power loss.
    #[default]
    Current,
    /// `# behind`: the AOF was turned off, or was continued from a dataset that lacked acknowledged writes.
    Behind,
    /// `# superseded-by NAME`: the AOF was turned off, and this snapshot file holds a later state.
    SupersededBy(String),
}

/// A replication ID and the offset up to which it applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdSpan {
    pub id: String,
    /// The offset at which the next ID took over; `None` for the current ID.
    pub end: Option<u64>,
}

/// A manifest parse error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct ManifestError {
    /// 1-based line number.
    pub line: usize,
    pub reason: &'static str,
}

/// Redis's maximum line length in bytes.
const LINE_MAX: usize = 1024;

impl Manifest {
    /// Parses a manifest. Ignores unknown fields, as Redis does.
    pub fn parse(text: &[u8]) -> Result<Manifest, ManifestError> {
        let mut manifest = Manifest::default();
        let at = |line: usize| move |reason| ManifestError { line, reason };
        let text = std::str::from_utf8(text).map_err(|_| at(1)("invalid UTF-8"))?;
        for (number, line) in text.lines().enumerate() {
            let at = at(number + 1);
            if line == BEHIND_FOR_OTHERS {
                continue;
            }
            if line.starts_with('#') {
                manifest.snapshot = KnownSnapshot::parse(line).or(manifest.snapshot);
                manifest.id_spans.extend(IdSpan::parse(line));
                manifest.starts_empty |= line == FROM_EMPTY;
                manifest.coverage = Coverage::parse(line).unwrap_or(manifest.coverage);
                continue;
            }
            manifest
                .add(Segment::parse(line).map_err(at)?)
                .map_err(at)?;
        }
        if manifest.base.is_none() && manifest.increments.is_empty() {
            return Err(at(1)("manifest lists no files"));
        }
        Ok(manifest)
    }

    /// Serializes the manifest.
    pub fn to_text(&self) -> String {
        let all = self
            .base
            .iter()
            .chain(&self.history)
            .chain(&self.increments);
        let is_annotated = self.increments.last().is_some_and(|it| it.has_checksums);
        let keyword = if is_annotated { "stream-id" } else { "stream" };
        let id_spans = self.id_spans.iter().map(|it| it.to_text(keyword));
        let behind = is_annotated.then(|| format!("{BEHIND_FOR_OTHERS}\n"));
        let lines = all.map(Segment::to_text).chain(id_spans);
        let from_empty =
            (self.starts_empty && self.base.is_none()).then(|| format!("{FROM_EMPTY}\n"));
        lines
            .chain(self.coverage.to_text().or(behind))
            .chain(self.snapshot.iter().map(KnownSnapshot::to_text))
            .chain(from_empty)
            .collect()
    }

    /// Iterates over the base and the increments, in load order.
    pub fn files(&self) -> impl Iterator<Item = &Segment> {
        self.base.iter().chain(&self.increments)
    }

    /// Returns all listed files as history, for the manifest that replaces this one.
    pub fn retired(&self) -> Vec<Segment> {
        let retire = |segment: &Segment| Segment {
            kind: FileKind::History,
            ..segment.clone()
        };
        self.files().chain(&self.history).map(retire).collect()
    }

    /// Returns the sequence number for the next base or increment.
    pub fn next_seq(&self, kind: FileKind) -> u64 {
        let all = self
            .base
            .iter()
            .chain(&self.increments)
            .chain(&self.history);
        let same = all.filter(|segment| match kind {
            FileKind::Base => segment.file.contains(".base."),
            _ => segment.file.contains(".incr."),
        });
        same.map(|segment| segment.seq)
            .max()
            .unwrap_or(0)
            .saturating_add(1)
    }

    fn add(&mut self, segment: Segment) -> Result<(), &'static str> {
        match segment.kind {
            FileKind::Base if self.base.is_some() => {
                return Err("found duplicate base file information");
            }
            FileKind::Base => self.base = Some(segment),
            FileKind::History => self.history.push(segment),
            FileKind::Increment => {
                let last = self.increments.last().map_or(0, |last| last.seq);
                if segment.seq <= last {
                    return Err("found a non-monotonic sequence number");
                }
                self.increments.push(segment);
            }
        }
        Ok(())
    }
}

impl Coverage {
    /// Parses a comment. Returns `None` if it is about something else.
    fn parse(line: &str) -> Option<Coverage> {
        match split_words(line.strip_prefix('#')?)?.as_slice() {
            [word] if word == "behind" => Some(Coverage::Behind),
            [word, name] if word == "superseded-by" => Some(Coverage::SupersededBy(name.clone())),
            _ => None,
        }
    }

    fn to_text(&self) -> Option<String> {
        match self {
            Coverage::Current => None,
            Coverage::Behind => Some("# behind\n".to_owned()),
            Coverage::SupersededBy(name) => Some(format!("# superseded-by {}\n", quoted(name))),
        }
    }
}

impl KnownSnapshot {
    /// Parses a comment. Returns `None` if it is about something else.
    fn parse(line: &str) -> Option<KnownSnapshot> {
        let words = split_words(line.strip_prefix("# snapshot ")?)?;
        let [name, fingerprint, offset] = <[String; 3]>::try_from(words).ok()?;
        let offset = offset.parse().ok()?;
        (!name.is_empty() && !fingerprint.is_empty()).then_some(KnownSnapshot {
            name,
            fingerprint,
            offset,
        })
    }

    fn to_text(&self) -> String {
        let (name, fingerprint) = (quoted(&self.name), quoted(&self.fingerprint));
        format!("# snapshot {name} {fingerprint} {}\n", self.offset)
    }
}

impl IdSpan {
    /// Parses a `# stream` comment. Returns `None` for any other comment.
    fn parse(line: &str) -> Option<IdSpan> {
        let mut words = line.split(' ');
        if !matches!(
            (words.next(), words.next()),
            (Some("#"), Some("stream" | "stream-id"))
        ) {
            return None;
        }
        let is_id =
            |id: &&str| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let id = words.next().filter(is_id)?.to_owned();
        let end = match (words.next(), words.next()) {
            (None, _) => None,
            (Some("until"), Some(offset)) => Some(offset.parse().ok()?),
            _ => return None,
        };
        Some(IdSpan { id, end })
    }

    fn to_text(&self, keyword: &str) -> String {
        match self.end {
            None => format!("# {keyword} {}\n", self.id),
            Some(end) => format!("# {keyword} {} until {end}\n", self.id),
        }
    }
}

impl Segment {
    fn parse(line: &str) -> Result<Segment, &'static str> {
        if line.is_empty() || line.len() > LINE_MAX {
            return Err("empty or too long");
        }
        let words = split_words(line).ok_or("unbalanced quotes or a bad escape")?;
        let (pairs, rest) = words.as_chunks::<2>();
        if !rest.is_empty() || pairs.len() < 3 {
            return Err("not a list of names and values");
        }
        let value = |name: &str| {
            let pair = pairs.iter().find(|[key, _]| key.eq_ignore_ascii_case(name));
            pair.map(|[_, value]| value.as_str())
        };
        let file = value("file").ok_or("no file name")?;
        if file.contains(SEPARATORS) || file == "." || file == ".." || file.is_empty() {
            return Err("file can't be a path, just a filename");
        }
        if file.len() > NAME_MAX {
            return Err("file name too long");
        }
        let seq = value("seq").and_then(|seq| seq.parse().ok());
        let seq = seq.filter(|seq| *seq > 0).ok_or("no sequence number")?;
        let kind = match value("type") {
            Some("b") => FileKind::Base,
            Some("i") => FileKind::Increment,
            Some("h") => FileKind::History,
            _ => return Err("unknown file type"),
        };
        let start_offset = value("startoffset").map(|offset| offset.parse());
        let preamble = value("preamble").map_or(Ok(0), str::parse);
        Ok(Segment {
            file: file.to_owned(),
            seq,
            kind,
            start_offset: start_offset.transpose().map_err(|_| "bad startoffset")?,
            preamble: preamble.map_err(|_| "bad preamble")?,
            has_checksums: match value("checksums") {
                None => false,
                Some(CHECKSUMS) => true,
                Some(_) => return Err("unknown checksums"),
            },
        })
    }

    fn to_text(&self) -> String {
        let kind = match self.kind {
            FileKind::Base => 'b',
            FileKind::Increment => 'i',
            FileKind::History => 'h',
        };
        let mut line = format!("file {} seq {} type {kind}", quoted(&self.file), self.seq);
        if let Some(offset) = self.start_offset {
            line += &format!(" startoffset {offset}");
        }
        if self.preamble > 0 {
            line += &format!(" preamble {}", self.preamble);
        }
        if self.has_checksums {
            line += &format!(" checksums {CHECKSUMS}");
        }
        line + "\n"
    }
}

/// Quotes and escapes a file name if necessary.
fn quoted(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_graphic() && !matches!(c, '"' | '\'' | '\\');
    if name.chars().all(is_plain) {
        return name.to_owned();
    }
    let escaped = name.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        _ => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// Splits a line at whitespace. Double-quoted words may contain spaces and escapes; Redis escapes all non-ASCII bytes.
fn split_words(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut chars = line.chars().peekable();
    loop {
        while chars.next_if(|c| c.is_whitespace()).is_some() {}
        if chars.peek().is_none() {
            return Some(words);
        }
        words.push(match chars.next_if_eq(&'"') {
            Some(_) => unquoted(&mut chars)?,
            None => std::iter::from_fn(|| chars.next_if(|c| !c.is_whitespace())).collect(),
        });
    }
}

/// Reads up to the closing quote. Returns `None` if it is missing or the unescaped word is not UTF-8.
fn unquoted(chars: &mut impl Iterator<Item = char>) -> Option<String> {
    let mut word = Vec::new();
    loop {
        let c = match chars.next()? {
            '"' => return String::from_utf8(word).ok(),
            '\\' => match chars.next()? {
                'x' => {
                    let mut digit = || chars.next()?.to_digit(16);
                    word.push((digit()? * 16 + digit()?) as u8);
                    continue;
                }
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'a' => '\x07',
                'b' => '\x08',
                c => c,
            },
            c => c,
        };
        word.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redis_manifest_round_trips() {
        let text = "file appendonly.aof.2.base.rdb seq 2 type b\n\
                    file appendonly.aof.1.base.rdb seq 1 type h\n\
                    file appendonly.aof.4.incr.aof seq 4 type i\n\
                    file appendonly.aof.5.incr.aof seq 5 type i startoffset 77\n\
                    file appendonly.aof.6.incr.aof seq 6 type i startoffset 99 preamble 23\n";
        let manifest = Manifest::parse(text.as_bytes()).expect("a manifest");
        assert_eq!(manifest.to_text(), text);
        assert_eq!(manifest.next_seq(FileKind::Base), 3);
        assert_eq!(manifest.next_seq(FileKind::Increment), 7);
        assert_eq!(manifest.increments[1].start_offset, Some(77));
        let preambles: Vec<u64> = manifest.increments.iter().map(|i| i.preamble).collect();
        assert_eq!(preambles, [0, 0, 23]);
    }

    #[test]
    fn stores_replication_ids_as_comments() {
        let text = "file a.1.incr.aof seq 1 type i startoffset 7\n\
                    # stream aa until 5\n\
                    # stream bb\n";
        let manifest = Manifest::parse(text.as_bytes()).expect("a manifest");
        let id_span = |id: &str, end| IdSpan { id: id.into(), end };
        assert_eq!(
            manifest.id_spans,
            [id_span("aa", Some(5)), id_span("bb", None)]
        );
        assert_eq!(manifest.to_text(), text);
        for other in [
            "# streams aa",
            "#stream aa",
            "# stream",
            "# stream a until x",
            "# stream \r",
        ] {
            assert_eq!(IdSpan::parse(other), None, "{other}");
        }
    }

    #[test]
    fn offsets_behind_checksums_are_hidden_from_servers_that_would_miscount_them() {
        let text = "file a.1.incr.aof seq 1 type i startoffset 7 checksums crc32c\n\
                    # stream-id aa\n\
                    #behind\n\
                    # snapshot dump.rdb 0f 9\n";
        let mut manifest = Manifest::parse(text.as_bytes()).expect("a manifest");
        assert_eq!(manifest.coverage, Coverage::Current);
        assert_eq!(manifest.to_text(), text);
        manifest.increments[0].has_checksums = false;
        let plain = manifest.to_text();
        assert!(plain.contains("# stream aa\n") && !plain.contains("behind"));
    }

    #[test]
    fn quotes_special_file_names() {
        let manifest = Manifest {
            increments: vec![Segment {
                file: "my \"aof\\\n\u{e9}.incr.".into(),
                seq: 1,
                kind: FileKind::Increment,
                start_offset: None,
                preamble: 0,
                has_checksums: false,
            }],
            coverage: Coverage::SupersededBy("my \"dump\n.rdb".into()),
            ..Manifest::default()
        };
        assert_eq!(
            Manifest::parse(manifest.to_text().as_bytes()),
            Ok(manifest.clone())
        );
    }

    #[test]
    fn parses_redis_escapes() {
        let text = br#"file "donn\xc3\xa9es\t.aof.1.incr.aof" seq 1 type i"#;
        let manifest = Manifest::parse(text).expect("a manifest");
        assert_eq!(manifest.increments[0].file, "donn\u{e9}es\t.aof.1.incr.aof");
    }

    #[test]
    fn ignores_unknown_fields_and_comments() {
        let text = b"# a comment\nFILE a.1.incr.aof endoffset 9 seq 1 type i\n";
        let manifest = Manifest::parse(text).expect("a manifest");
        assert_eq!(manifest.increments.len(), 1);
    }

    #[test]
    fn errors_include_line_number() {
        for (text, line, reason) in [
            ("", 1, "manifest lists no files"),
            ("\n", 1, "empty or too long"),
            ("file a seq 1\n", 1, "not a list of names and values"),
            ("file a seq 1 type\n", 1, "not a list of names and values"),
            ("file a seq 0 type i\n", 1, "no sequence number"),
            ("file a seq 1 type x\n", 1, "unknown file type"),
            ("file a seq 1 type i preamble x\n", 1, "bad preamble"),
            (
                "file ../a seq 1 type i\n",
                1,
                "file can't be a path, just a filename",
            ),
            (
                "file \"a seq 1 type i\n",
                1,
                "unbalanced quotes or a bad escape",
            ),
            (
                "file a seq 1 type b\nfile b seq 2 type b\n",
                2,
                "found duplicate base file information",
            ),
            (
                "file a seq 2 type i\nfile b seq 2 type i\n",
                2,
                "found a non-monotonic sequence number",
            ),
        ] {
            assert_eq!(
                Manifest::parse(text.as_bytes()),
                Err(ManifestError { line, reason }),
                "{text:?}"
            );
        }
    }
}
