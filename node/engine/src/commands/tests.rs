//! Every value that commands can build, with whatever extreme parameters, is restored from its own DUMP.

use almandine_storage::Rng;

use super::fuzz::env_number;
use super::testing::Fixture;

/// For each type, the command that creates it and those that change it. [`CHOICES`] has the placeholders.
const TYPES: &[&str] = &[
    "SET k %w;APPEND k %w;INCRBYFLOAT k %f;SETBIT k %n 1;SET k %i",
    "SETWITHETAG k %w;SETIFGREATER k %w %i;SETIFMATCH k %i %i;APPEND k %w;INCR k",
    // No score is -0, which becomes 0 when a set that has shrunk is packed again, as in Redis.
    "ZADD k %r %i;ZADD k %n.3 %i -inf %w;ZPEXPIREAT k %i MEMBERS 2 %i %w;ZPOPMIN k",
    "PFADD k %w;PFADD k %i %f",
    "RPUSH k %w;LPUSH k %i %w;LSET k 0 %w;LPOP k",
    "SADD k %i;SADD k %i;SADD k %w;SPEXPIREAT k %i MEMBERS 1 %i",
    "HSET k %w %w;HSET k %i %f;HPEXPIREAT k %i FIELDS 1 %i;HINCRBYFLOAT k %i %f",
    "ZADD k %f %w;ZINCRBY k %f %i;ZUNIONSTORE k 2 k k WEIGHTS %f %f;ZADD k %f %w",
    "XGROUP CREATE k g %i MKSTREAM ENTRIESREAD %i;XADD k %i-%i %w %w;XADD k * %w %i;XADD k IDMP %w %w * a b;XDEL k %i-%i;\
     XSETID k %i-%i ENTRIESADDED %i MAXDELETEDID %i;XREADGROUP GROUP g %w STREAMS k >;XTRIM k MAXLEN %n;\
     XGROUP SETID k g %i ENTRIESREAD %i;XCLAIM k g %w 0 %i-%i FORCE RETRYCOUNT %i TIME %i;XCFGSET k IDMP-MAXSIZE %n",
    "ARSET k %i %w;ARSET k %i %f %i;ARINSERT k %w;ARSEEK k %i;ARRING k %n %w;ARDEL k %i",
    "PHSET k %w FIELDS 1 %w %w;PHSET k %w FIELDS 1 %i %w;PHDEL k %w %i",
    "VADD k VALUES 2 %f %f %w NOQUANT;VADD k VALUES 2 %f %f %i NOQUANT;VREM k %i;VSETATTR k %i %w",
    "VADD k VALUES 2 %f %f %w M %n;VADD k VALUES 2 %f %f %i;VREM k %i",
    "VADD k REDUCE 1 VALUES 2 %f %f %w;VADD k REDUCE 1 VALUES 2 %f %f %i",
    "VADD k VALUES 2 %f %f %w BIN;VADD k VALUES 2 %f %f %i BIN",
    "JSON.SET k $ [%f,%i,[]];JSON.NUMMULTBY k $..* %f;JSON.NUMINCRBY k $..* %i;JSON.SET k $[1] [%f] FPHA BF16;\
     JSON.ARRAPPEND k $..[?@==[]] [[[[[[[[[[[[[[[[[[[[[[[[[]]]]]]]]]]]]]]]]]]]]]]]]]",
    "BF.RESERVE k %p %n EXPANSION %s;BF.MADD k %r %r %r %r %w",
    "BF.RESERVE k %p %n NONSCALING;BF.MADD k %r %w",
    "CF.RESERVE k %n BUCKETSIZE %n MAXITERATIONS %n EXPANSION %s;CF.INSERT k ITEMS %r %r %r;CF.ADD k %i;CF.DEL k %i;CF.COMPACT k",
    "CMS.INITBYDIM k %s %n;CMS.INCRBY k %w %i;CMS.MERGE k 1 k WEIGHTS %i",
    "CMS.INITBYPROB k 0.9 %p;CMS.INCRBY k %w %i",
    "FT.SUGADD k %w %f;FT.SUGADD k %i %f INCR;FT.SUGADD k %w %f PAYLOAD %w;FT.SUGDEL k %i",
    "TS.CREATE k RETENTION %n CHUNK_SIZE 48;TS.ADD k %i %f ON_DUPLICATE SUM;TS.ADD k %r %r;TS.INCRBY k %f TIMESTAMP %i;TS.DEL k %i %i",
    "TOPK.RESERVE k %n %s %s %p;TOPK.ADD k %w %r;TOPK.INCRBY k %w %n",
    "TDIGEST.CREATE k COMPRESSION %n;TDIGEST.ADD k %f %f;TDIGEST.MERGE k 1 k COMPRESSION %n",
    "TDIGEST.CREATE k COMPRESSION %s;TDIGEST.ADD k %r %r %r %r %r %r %r %r;TDIGEST.MERGE k 2 k k",
];

/// `%r` is a random number, and `%w` a word of any length.
const CHOICES: &[(&str, &str)] = &[
    ("s", "0 1 1 2"),
    ("n", "0 1 2 3 4 16 129 255 1024"),
    (
        "i",
        "0 1 -1 32768 4294967296 70368744177663 9223372036854775806 9223372036854775807 -9223372036854775808 18446744073709551614",
    ),
    (
        "f",
        "0 -0.0 0.3 1 -7 4.9e-324 1e-45 3.4e38 -3.4e38 1.7976931348623157e308 -1.7976931348623157e308 inf -inf nan",
    ),
    (
        "p",
        "4.9e-324 1e-323 1e-320 1e-300 0.01 0.5 0.9999999999999999 1",
    ),
];

fn request(template: &str, rng: &mut Rng) -> Vec<Vec<u8>> {
    let mut word = |template: &str| {
        let mut parts = template.split('%');
        let mut word = parts.next().unwrap().as_bytes().to_vec();
        for (kind, rest) in parts.map(|part| part.split_at(1)) {
            match CHOICES.iter().find(|(name, _)| *name == kind) {
                Some((_, choices)) => {
                    let choices: Vec<_> = choices.split(' ').collect();
                    word.extend(choices[rng.below(choices.len())].bytes());
                }
                None if kind == "r" => {
                    word.extend((rng.bits() as i64 >> rng.below(60)).to_string().bytes())
                }
                None => word.extend(vec![
                    b"\0a1\xff"[rng.below(4)];
                    [0, 1, 1, 64, 65, 4096][rng.below(6)]
                ]),
            }
            word.extend(rest.bytes());
        }
        word
    };
    template.split(' ').map(&mut word).collect()
}

#[test]
fn every_value_is_restored_from_its_dump() {
    let (first, mut fixture) = (env_number("TEST_SEED", 1000), Fixture::new());
    let mut failures = Vec::new();
    'types: for templates in TYPES {
        let (templates, mut restored) = (Vec::from_iter(templates.split(';')), 0);
        for seed in first..first + env_number("FUZZ_INPUTS", 25) {
            let rng = &mut Rng::new(seed);
            fixture.run("DEL k");
            for _ in 0..70 {
                let exists = fixture.run("EXISTS k") == ":1\r\n";
                let template = templates[if exists {
                    1 + rng.below(templates.len() - 1)
                } else {
                    0
                }];
                fixture.request(&request(template, rng));
                let reply = fixture.request(&["DUMP", "k"].map(Vec::from));
                let (reply, _) = almandine_protocol::decode(&reply).unwrap().unwrap();
                let Some(payload) = reply.bytes() else {
                    continue;
                };
                // Replacing a key would raise its ETag.
                fixture.run("DEL copy");
                let reply = fixture
                    .request(&[&b"RESTORE"[..], b"copy", b"0", payload, b"REPLACE"].map(Vec::from));
                let [original, copy] = [&b"k"[..], b"copy"]
                    .map(|key| fixture.run(&format!("DEBUG DIGEST-VALUE {}", key.escape_ascii())));
                if reply != b"+OK\r\n" || original != copy || !copy.starts_with('*') {
                    failures.push(format!(
                        "seed {seed}, after {template}: {} {original:?} {copy:?}",
                        reply.escape_ascii()
                    ));
                    continue 'types;
                }
                restored += 1;
            }
        }
        assert!(restored > 0, "{templates:?}");
    }
    assert!(failures.is_empty(), "{failures:#?}");
}
