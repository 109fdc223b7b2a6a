//! Configuration files: any input is parsed or rejected, and rewritten files parse to the same values.

use almandine_catalog::params::layers::Layers;
use almandine_catalog::params::rewrite::{Accounts, RewriteScope, rewritten};
use almandine_catalog::params::{Params, Support, TABLE, conf};
use almandine_engine::commands::table;
use almandine_protocol::quoting;

use crate::FuzzRng;
use crate::inputs;

const ALPHABET: &[u8] = b"ab0 \t\"'\\x\x0b\0\xff#\r";

/// Generates a file of nearly valid directives.
fn file(rng: &mut FuzzRng) -> Vec<u8> {
    let mut file = Vec::new();
    for _ in 0..rng.below(8) {
        match rng.below(8) {
            0 => file.extend_from_slice(&rng.word(ALPHABET, 30)),
            1 => file.extend_from_slice(&rng.bytes(30)),
            2 => file.extend_from_slice(&access_directive(rng)),
            _ => {
                let param = &TABLE[rng.below(TABLE.len())];
                file.extend_from_slice(param.name.as_bytes());
                for _ in 0..=rng.below(3) {
                    file.push(b' ');
                    file.extend_from_slice(&value(rng, param.default));
                }
            }
        }
        file.extend_from_slice(rng.one_of(&[&b"\n"[..], b"\r\n", b"\n\n", b" "]));
    }
    // An include could read any file on the host.
    while let Some(at) = file
        .windows(7)
        .position(|word| word.eq_ignore_ascii_case(b"include"))
    {
        file[at] = b'x';
    }
    file
}

/// Generates a nearly valid `user` or `rename-command` directive.
fn access_directive(rng: &mut FuzzRng) -> Vec<u8> {
    const RULES: &[&str] = &[
        "on", "off", "nopass", ">secret", ">other", "~*", "&*", "+@all", "-@all", "alldbs", "-get",
    ];
    let rules = (0..rng.below(8)).map(|_| rng.one_of(RULES));
    let rules = rules.collect::<Vec<&str>>().join(" ");
    let line = match rng.below(4) {
        0 => "user default on nopass ~* &* +@all".to_owned(),
        1 => "user default on >secret sanitize-payload ~* &* +@all".to_owned(),
        2 => format!("user default {rules}"),
        _ => "rename-command get ''".to_owned(),
    };
    line.into_bytes()
}

fn value(rng: &mut FuzzRng, default: &str) -> Vec<u8> {
    const VALUES: &[&str] = &[
        "0",
        "1",
        "-1",
        "yes",
        "no",
        "\"\"",
        "''",
        "100mb",
        "1gb",
        "99999999999999999999",
        "-9223372036854775808",
        "1e9",
        "50%",
        "60 1",
        "normal 0 0 0",
        "pubsub 1mb 1kb",
        "*",
        "AKE",
        "\"\\x00\"",
        "/",
        "::1",
        "allkeys-lru",
        "everysec",
        "0777",
    ];
    match rng.below(4) {
        0 => default.as_bytes().to_vec(),
        1 => rng.word(ALPHABET, 12),
        _ => rng.one_of(VALUES).as_bytes().to_vec(),
    }
}

/// Parses a file the way the node does at startup.
fn read(text: &[u8]) -> Option<Params> {
    let directives = conf::directives(text).ok()?;
    let mut layers = Layers::new(table::named);
    layers.directives(directives).ok()?;
    Some(layers.finish().ok()?.0)
}

#[test]
fn any_file_is_read_or_refused() {
    let mut read_files = 0;
    for seed in inputs(20_000) {
        let mut rng = FuzzRng::new(seed);
        let text = file(&mut rng);
        let Some(params) = read(&text) else { continue };
        read_files += 1;
        // The effective values must survive a rewrite and a restart.
        let written = rewritten(&text, &params, &Accounts::NONE, RewriteScope::Changed);
        let again = read(&written);
        let again = again.unwrap_or_else(|| panic!("seed {seed}: {}", written.escape_ascii()));
        for param in TABLE.iter().filter(|param| param.support == Support::Works) {
            let (before, after) = (params.get(param.name), again.get(param.name));
            assert_eq!(
                before,
                after,
                "seed {seed}: {} in {}",
                param.name,
                text.escape_ascii()
            );
        }
    }
    assert!(read_files > 100, "only {read_files} files were read");
}

/// Byte order marks, line endings and UTF-16 do not change the result.
#[test]
fn the_encoding_of_a_file_does_not_matter() {
    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.encode_utf16().flat_map(bytes).collect()
    }
    let words = |text: &[u8]| {
        let lines = conf::directives(text).ok()?.into_iter();
        Some(
            lines
                .map(|line| (line.location.line, line.name, line.words))
                .collect::<Vec<_>>(),
        )
    };
    let mut read_files = 0;
    for seed in inputs(10_000) {
        let mut rng = FuzzRng::new(seed);
        let file = file(&mut rng);
        let plain: Vec<u8> = file
            .into_iter()
            .filter(|byte| ![0, b'\r'].contains(byte))
            .collect();
        let Ok(text) = str::from_utf8(&plain) else {
            continue;
        };
        let expected = words(&plain);
        read_files += usize::from(expected.is_some());
        for variant in [
            format!("\u{feff}{text}").into_bytes(),
            text.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            utf16(text, u16::to_le_bytes),
            utf16(&text.replace('\n', "\r\n"), u16::to_be_bytes),
        ] {
            let found = words(&variant);
            assert_eq!(found, expected, "seed {seed}: {}", variant.escape_ascii());
        }
        // A truncated file must not cause a panic.
        let mut damaged = utf16(text, u16::to_le_bytes);
        damaged.truncate(rng.below(damaged.len() + 1));
        let _ = words(&damaged);
    }
    assert!(read_files > 100, "only {read_files} files were read");
}

#[test]
fn words_are_read_as_they_were_written() {
    for seed in inputs(50_000) {
        let mut rng = FuzzRng::new(seed);
        let words: Vec<Vec<u8>> = (0..rng.below(5)).map(|_| rng.bytes(12)).collect();
        let mut line = Vec::new();
        for word in &words {
            quoting::write_word(&mut line, word);
            line.push(b' ');
        }
        assert_eq!(
            conf::split(&line),
            Ok(words),
            "seed {seed}: {}",
            line.escape_ascii()
        );
        // An arbitrary line must not cause a panic.
        let _ = conf::split(&rng.word(ALPHABET, 40));
    }
}
