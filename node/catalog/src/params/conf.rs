//! Config file syntax: one `name argument...` per line, with quoting, comments and `include`.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use almandine_platform::{SYSTEM, System};
use almandine_protocol::quoting::unquote;
use almandine_storage::primitives::glob;

use crate::params::text::{column, decoded, lines};

/// Maximum file size in bytes. Anything larger is probably a device or a log.
const MAX_FILE_SIZE: u64 = 16 << 20;
/// Maximum include depth, which catches cycles.
const MAX_DEPTH: usize = 16;
/// Maximum number of included files. A cycle of glob patterns fans out long before it reaches the depth limit.
const MAX_FILES: usize = 1000;

/// A parsed config line that is neither blank nor a comment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directive {
    /// Source location, for error messages.
    pub location: Location,
    /// The directive name in its original case.
    pub name: Vec<u8>,
    /// The arguments.
    pub words: Vec<Vec<u8>>,
}

/// The location and text of a config line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// `None` for the file named on the command line; an included file otherwise.
    pub included: Option<PathBuf>,
    /// One-based line number.
    pub line: usize,
    /// The line with surrounding whitespace trimmed.
    pub text: Vec<u8>,
}

/// An error while loading a config file.
#[derive(Debug)]
pub enum ConfError {
    /// The file cannot be read.
    Unreadable(PathBuf, io::Error),
    /// An invalid line, and the reason.
    Line(Location, String),
}

impl fmt::Display for ConfError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfError::Unreadable(path, error) => {
                let path = path.display();
                write!(out, "Fatal error, can't open config file '{path}': {error}")
            }
            ConfError::Line(location, reason) => {
                let version = crate::VERSION;
                writeln!(
                    out,
                    "\n*** FATAL CONFIG FILE ERROR (Almandine {version}) ***"
                )?;
                write!(
                    out,
                    "Reading the configuration file, at line {}",
                    location.line
                )?;
                if let Some(file) = &location.included {
                    write!(out, " of {}", file.display())?;
                }
                writeln!(
                    out,
                    "\n>>> '{}'",
                    LinePreview(&without_secrets(&location.text))
                )?;
                out.write_str(reason)
            }
        }
    }
}

impl std::error::Error for ConfError {}

/// Hides the value of a credential, and that of an unknown name, which may be a misspelt one.
fn without_secrets(line: &[u8]) -> Vec<u8> {
    let name = line
        .split(|it| it.is_ascii() && !it.is_ascii_alphanumeric() && !b"-_".contains(it))
        .next()
        .unwrap_or_default();
    let lower = String::from_utf8_lossy(name).to_lowercase();
    let is_harmless = match super::Params::find(name) {
        Some((param, _)) => !param.is_secret,
        // The ACL parser redacts the rules itself, unless bad quotes keep the line from it.
        None if lower == "user" => split(line).is_ok_and(|words| words[0] == name),
        None => {
            lower == "include" || (lower != "sentinel" && super::directives::find(&lower).is_some())
        }
    };
    let has_url = line.windows(3).any(|it| it == b"://");
    match (is_harmless && !has_url) || name == line {
        true => line.to_vec(),
        false => [&line[..=name.len()], b"(redacted)"].concat(),
    }
}

/// Displays a line truncated and with control characters escaped.
struct LinePreview<'a>(&'a [u8]);

impl fmt::Display for LinePreview<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_LEN: usize = 200;
        let text = String::from_utf8_lossy(&self.0[..self.0.len().min(MAX_LEN)]);
        for c in text.chars() {
            match c {
                c if c.is_control() => write!(out, "{}", c.escape_default())?,
                c => write!(out, "{c}")?,
            }
        }
        if self.0.len() > MAX_LEN {
            out.write_str("...")?;
        }
        Ok(())
    }
}

/// Parses the file at `path`, expanding includes in order.
///
/// # Errors
/// Fails on unreadable files, unbalanced quotes and include cycles.
pub fn read_file(path: &Path) -> Result<Vec<Directive>, ConfError> {
    directives(&read_text(path)?)
}

/// Parses directives from standard input.
///
/// # Errors
/// See [`read_file`].
pub fn read_stdin() -> Result<Vec<Directive>, ConfError> {
    let text = read_bounded(io::stdin().lock());
    directives(&text.map_err(|error| ConfError::Unreadable("-".into(), error))?)
}

/// Parses `text`, expanding includes in order.
///
/// # Errors
/// See [`read_file`].
pub fn directives(text: &[u8]) -> Result<Vec<Directive>, ConfError> {
    let mut reader = Reader::default();
    reader.text(text, None, 0)?;
    Ok(reader.directives)
}

#[derive(Default)]
struct Reader {
    directives: Vec<Directive>,
    files: usize,
}

impl Reader {
    fn text(&mut self, text: &[u8], file: Option<&Path>, depth: usize) -> Result<(), ConfError> {
        let location = |line, text: &[u8]| Location {
            included: file.map(Path::to_path_buf),
            line,
            text: text.to_vec(),
        };
        let text = decoded(text).map_err(|error| {
            let (line, before) = error.line();
            ConfError::Line(location(line, before), error.to_string())
        })?;
        for (number, raw_line) in (1..).zip(lines(&text)) {
            let line = raw_line.trim_ascii();
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            let location = location(number, line);
            let mut words = match split_directive(raw_line) {
                Ok(words) => words,
                Err(quote) => {
                    let column = column(&raw_line[..quote]);
                    let reason =
                        format!("Unbalanced quotes in configuration line, see column {column}");
                    return Err(ConfError::Line(location, reason));
                }
            };
            if words.is_empty() {
                continue;
            }
            let name = words.remove(0);
            if name.eq_ignore_ascii_case(b"include") {
                self.include(location, &words, depth)?;
            } else {
                self.directives.push(Directive {
                    location,
                    name,
                    words,
                });
            }
        }
        Ok(())
    }

    fn include(
        &mut self,
        location: Location,
        words: &[Vec<u8>],
        depth: usize,
    ) -> Result<(), ConfError> {
        let [pattern] = words else {
            let reason = "Bad directive or wrong number of arguments".to_owned();
            return Err(ConfError::Line(location, reason));
        };
        if depth >= MAX_DEPTH {
            let reason = format!(
                "includes are nested more than {MAX_DEPTH} deep; check whether files include each other"
            );
            return Err(ConfError::Line(location, reason));
        }
        for path in expand(pattern) {
            self.files += 1;
            if self.files > MAX_FILES {
                let reason = format!("more than {MAX_FILES} files are included");
                return Err(ConfError::Line(location, reason));
            }
            self.text(&read_text(&path)?, Some(&path), depth + 1)?;
        }
        Ok(())
    }
}

/// Expands a glob in the last path component to a sorted, possibly empty list. A plain path is returned unchanged.
fn expand(pattern: &[u8]) -> Vec<PathBuf> {
    let path = PathBuf::from(String::from_utf8_lossy(pattern).into_owned());
    let name = path
        .file_name()
        .map(|name| name.as_encoded_bytes().to_vec());
    let Some(name) = name.filter(|name| name.iter().any(|byte| b"*?[".contains(byte))) else {
        return vec![path];
    };
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let Ok(entries) = parent.read_dir() else {
        return Vec::new();
    };
    let mut found: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.file_name()))
        .filter(|entry| !entry.as_encoded_bytes().starts_with(b"."))
        .filter(|entry| glob::matches(&name, entry.as_encoded_bytes()))
        .map(|entry| parent.join(entry))
        .collect();
    found.sort();
    found
}

fn read_text(path: &Path) -> Result<Vec<u8>, ConfError> {
    read_bytes(path).map_err(|error| ConfError::Unreadable(path.to_path_buf(), error))
}

/// Reads a config or ACL file into memory.
///
/// # Errors
/// Fails if the file is unreadable or exceeds the size limit.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    read_bounded(File::open(path)?)
}

fn read_bounded(source: impl Read) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    source.take(MAX_FILE_SIZE + 1).read_to_end(&mut text)?;
    match text.len() as u64 > MAX_FILE_SIZE {
        true => Err(io::Error::other(format!(
            "file is larger than {MAX_FILE_SIZE} bytes"
        ))),
        false => Ok(text),
    }
}

/// Like [`split`], but on Windows a quoted path may contain plain backslashes.
pub(super) fn split_directive(line: &[u8]) -> Result<Vec<Vec<u8>>, usize> {
    match windows_path(line).filter(|_| SYSTEM == System::Windows) {
        Some(words) => Ok(words.map(Vec::from).into()),
        None => split(line),
    }
}

/// Splits a line such as `dir "C:\new data\"`. Returns `None` for the escaped form that CONFIG REWRITE writes.
fn windows_path(line: &[u8]) -> Option<[&str; 2]> {
    let (name, value) = str::from_utf8(line).ok()?.trim().split_once([' ', '\t'])?;
    let path = value.trim().strip_prefix('"')?.strip_suffix('"')?;
    let takes_path = ["dir", "file", "include"]
        .iter()
        .any(|it| name.to_ascii_lowercase().ends_with(it));
    let is_high_byte = |escape: &str| matches!(escape.as_bytes(), [b'x', b'8' | b'9' | b'a'..=b'f', low, ..] if low.is_ascii_hexdigit());
    let is_escaped = path
        .replace(r"\\", "/")
        .split('\\')
        .skip(1)
        .all(is_high_byte)
        && split(line).is_ok_and(|words| str::from_utf8(&words.concat()).is_ok());
    (takes_path && !is_escaped && !path.contains('"')).then_some([name, path])
}

/// Splits a line at whitespace. Quoted strings such as `"a b\x41\n"` and `'a b'` are single words.
///
/// # Errors
/// Returns the byte offset of a quoted string that is unterminated or not followed by whitespace.
pub fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, usize> {
    let is_blank = |byte: u8| byte.is_ascii_whitespace() || byte == 0 || byte == 0x0b;
    let (mut words, mut i) = (Vec::new(), 0);
    loop {
        while line.get(i).is_some_and(|byte| is_blank(*byte)) {
            i += 1;
        }
        if i >= line.len() {
            return Ok(words);
        }
        let mut word = Vec::new();
        while let Some(&byte) = line.get(i).filter(|byte| !is_blank(**byte)) {
            if byte != b'"' && byte != b'\'' {
                word.push(byte);
                i += 1;
                continue;
            }
            let quote = i;
            i = line.len() - unquote(&line[quote..], &mut word).ok_or(quote)?.len();
            if line.get(i).is_some_and(|byte| !is_blank(*byte)) {
                return Err(quote);
            }
        }
        words.push(word);
    }
}

#[cfg(test)]
mod tests {
    use almandine_protocol::quoting::write_word;

    use super::*;

    fn words(line: &str) -> Result<Vec<String>, usize> {
        let text = |word: Vec<u8>| String::from_utf8_lossy(&word).into_owned();
        split(line.as_bytes()).map(|words| words.into_iter().map(text).collect())
    }

    #[test]
    fn backslashes_in_windows_paths_are_literal_unless_all_are_escapes() {
        for path in [r"C:\new data\temp\", r"\\host\share", r"C:\x64", r"C:\xeb"] {
            assert_eq!(
                windows_path(format!("dir \"{path}\"\r").as_bytes()),
                Some(["dir", path])
            );
        }
        for line in [
            r#"dir "C:\\caf\xc3\xa9""#,
            r#"requirepass "a\nb""#,
            r#"dir "a\b" "c""#,
        ] {
            assert_eq!(windows_path(line.as_bytes()), None, "{line}");
        }
    }

    #[test]
    fn splits_on_whitespace_and_honors_quotes() {
        let expect = |line, expect: &[&str]| {
            let expect: Vec<String> = expect.iter().map(ToString::to_string).collect();
            assert_eq!(words(line), Ok(expect), "{line}");
        };
        expect("save 60 1", &["save", "60", "1"]);
        expect("\t save\t ''  \r", &["save", ""]);
        expect("a \"b c\" d", &["a", "b c", "d"]);
        expect(r#"a "\x41\n\"\q""#, &["a", "A\n\"q"]);
        expect(r#"a "\xzz""#, &["a", "xzz"]);
        expect(r"a 'it\'s \n'", &["a", r"it's \n"]);
        expect("pre\"fix ed\"", &["prefix ed"]);
        expect("", &[]);
        for (bad, quote) in [
            ("a \"b", 2),
            ("a 'b", 2),
            ("'a' 'b'c", 4),
            ("a\"b", 1),
            ("\"", 0),
            ("a \"\\", 2),
            ("a \"\\x4", 2),
        ] {
            assert_eq!(words(bad), Err(quote), "{bad}");
        }
    }

    #[test]
    fn quoting_round_trips() {
        for length in 0..3_usize {
            for bits in 0..256_u32.pow(length as u32) {
                let word = &bits.to_le_bytes()[..length];
                let mut line = b"name ".to_vec();
                write_word(&mut line, word);
                assert_eq!(split(&line), Ok(vec![b"name".to_vec(), word.to_vec()]));
                assert!(!line.contains(&b'\n'));
            }
        }
    }

    #[test]
    fn comments_and_empty_lines_count_as_lines() {
        let found = directives(b"# a\n\n  port 7000\r\n#b\nHZ 5").unwrap();
        assert_eq!(found.len(), 2);
        assert_eq!((found[0].location.line, found[1].location.line), (3, 5));
        assert_eq!(found[0].words, [b"7000".to_vec()]);
        assert_eq!(found[1].name, b"HZ");
    }

    #[test]
    fn error_format_matches_redis() {
        let error = directives(b"port 1\n \thz \"unbal")
            .unwrap_err()
            .to_string();
        let version = crate::VERSION;
        assert_eq!(
            error,
            format!(
                "\n*** FATAL CONFIG FILE ERROR (Almandine {version}) ***\nReading the configuration file, at line 2\n\
                 >>> 'hz \"unbal'\nUnbalanced quotes in configuration line, see column 6"
            )
        );
    }

    #[test]
    fn malformed_input_does_not_panic() {
        let long = [b"port ".as_slice(), &vec![b'x'; 1 << 20]].concat();
        assert_eq!(directives(&long).unwrap()[0].words[0].len(), 1 << 20);
        let open = [b"port \"".as_slice(), &vec![b'x'; 1 << 20]].concat();
        assert!(directives(&open).unwrap_err().to_string().len() < 500);
        let zeros = directives(b"hz 5\nport\0\0\0").unwrap_err().to_string();
        assert!(
            zeros.contains("at line 2\n>>> 'port'\nAt column 5: "),
            "{zeros}"
        );
        let mut seed = 1_u64;
        for _ in 0..20_000 {
            let mut text = Vec::new();
            for _ in 0..24 {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                text.push(b"\"'\\x4 \n#a\0\xff"[(seed >> 40) as usize % 11]);
            }
            let _ = directives(&text);
        }
    }

    #[test]
    fn expands_includes_and_detects_cycles() {
        let dir = std::env::temp_dir().join(format!("almandine-conf-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let path = |name: &str| dir.join(name);
        let write = |name: &str, text: String| std::fs::write(path(name), text).unwrap();
        let dir_path = dir.display();
        write("b.inc", "hz 2\n".into());
        write("c.inc", "hz 3\n".into());
        write(
            "a.conf",
            format!("hz 1\ninclude {dir_path}/*.inc\ninclude {dir_path}/*.none\nhz 4\n"),
        );
        let found = read_file(&path("a.conf")).unwrap();
        let values: Vec<_> = found
            .iter()
            .map(|found| found.words[0].as_slice())
            .collect();
        assert_eq!(values, [b"1", b"2", b"3", b"4"]);
        assert_eq!(found[1].location.included, Some(path("b.inc")));
        write(
            "loop.conf",
            format!("include {dir_path}/loop.conf\ninclude {dir_path}/loop.conf\n"),
        );
        let error = read_file(&path("loop.conf")).unwrap_err().to_string();
        assert!(error.contains("include each other"), "{error}");
        write("missing.conf", format!("include {dir_path}/nowhere\n"));
        let error = read_file(&path("missing.conf")).unwrap_err().to_string();
        assert!(error.contains("can't open config file"), "{error}");
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn rejects_oversized_file() {
        let error = read_file(Path::new("/dev/zero")).unwrap_err().to_string();
        assert!(error.contains("larger than"), "{error}");
    }
}
