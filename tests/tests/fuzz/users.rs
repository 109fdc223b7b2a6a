//! ACL files: any input is parsed or rejected, and saved files parse to the same users.

use almandine_acl::{RuleFormat, file};
use almandine_catalog::params::Params;
use almandine_engine::commands::table;

use crate::{FuzzRng, inputs};

const WORDS: &[&str] = &[
    "user",
    "role",
    "default",
    "bob",
    "a\"b",
    "on",
    "off",
    "nopass",
    ">x",
    "#",
    "<x",
    "~*",
    "~a*",
    "%R~b",
    "%",
    "%RW~",
    "&*",
    "&c",
    "+@all",
    "-@all",
    "+@read",
    "+get",
    "-config|get",
    "+config|",
    "+select|0",
    "(+get",
    "~k)",
    "(",
    ")",
    "()",
    "(~\"a",
    "b\")",
    "db=0",
    "db=4294967296",
    "role=bob",
    "role=,",
    "reset",
    "clearselectors",
    "resetchannels",
    "allkeys",
];
const LETTERS: &[u8] = b"ab(~&%+-@|=,\"'\\ \t\x0b\0\xff#\r";

fn text(rng: &mut FuzzRng) -> Vec<u8> {
    let mut file = Vec::new();
    for _ in 0..rng.below(5) {
        if rng.below(8) > 0 {
            file.extend_from_slice(rng.one_of(&[&b"user "[..], b"role "]));
        }
        for _ in 0..rng.below(8) {
            match rng.below(12) {
                0 => file.extend_from_slice(&rng.word(LETTERS, 12)),
                _ => file.extend_from_slice(rng.one_of(WORDS).as_bytes()),
            }
            file.push(b' ');
        }
        file.extend_from_slice(rng.one_of(&[&b"\n"[..], b"\r\n", b"\r"]));
    }
    file
}

#[test]
fn any_acl_file_is_read_or_refused() {
    let (params, mut read_files) = (Params::default(), 0);
    for seed in inputs(20_000) {
        let mut rng = FuzzRng::new(seed);
        let text = text(&mut rng);
        let Ok(users) = file::read_text(&params, table::index(), &text) else {
            continue;
        };
        read_files += 1;
        let lines: Vec<Vec<u8>> = users.lines(RuleFormat::File).collect();
        let again = file::read_text(&params, table::index(), &lines.join(&b'\n'));
        let again = again.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_eq!(
            again.digest(),
            users.digest(),
            "seed {seed}: {}",
            text.escape_ascii()
        );
    }
    assert!(read_files > 500, "only {read_files} files were read");
}
