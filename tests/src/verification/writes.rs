//! Random writes of all types, with expiring keys, fields and members. Each names one key, as its first argument.

use almandine_storage::Rng;

/// `K` becomes a key number, `M` a member, `N` a number, `T` a TTL in milliseconds and `V` a value. The keys without `K`
/// grow large enough to be compared in parts.
const TEMPLATES: &[&str] = &[
    "SET string:K V",
    "SET string:K V",
    "SET string:K V PX T",
    "SETWITHETAG string:K V",
    "SETIFGREATER number:K N N PX T",
    "APPEND string:K V",
    "PEXPIRE string:K T",
    "GETEX string:K PERSIST",
    "DEL string:K",
    "INCRBYFLOAT number:K N.5",
    "SETBIT bits:K N 1",
    "PFADD hll:K M M",
    "PFCOUNT hll:K",
    "RPUSH list:K V M",
    "LPOP list:K",
    "PEXPIRE list:K T",
    "HSET hash:K M V M N",
    "HSETEX hash:K PX T FIELDS 1 M V",
    "HPEXPIRE hash:K T FIELDS 1 M",
    "HINCRBY hash:K count N",
    "SADD set:K M N",
    "SPOP set:K",
    "SPEXPIRE set:K T MEMBERS 1 M",
    "ZADD zset:K N M -0 M",
    "ZINCRBY zset:K 0.1 M",
    "ZPEXPIRE zset:K T MEMBERS 2 M M",
    "ZPEXPIRE large-zset T MEMBERS 2 N:M N:M",
    "ZPOPMIN zset:K",
    "XADD stream:K MAXLEN ~ 20 * M V",
    "ARSET array:K N V",
    "PHSET paths:K M FIELDS 1 M V",
    "JSON.SET json:K $ {\"a\":[N,N.25],\"b\":\"M\"}",
    "JSON.ARRAPPEND json:K $.a N",
    "JSON.NUMINCRBY json:K $.a[0] 0.1",
    "JSON.NUMMULTBY json:K $.a[?!(@<avg($.a))] 0.5",
    "VADD vectors:K VALUES 3 N N N M",
    "BF.ADD bloom:K M",
    "CF.ADD cuckoo:K M",
    "CMS.INITBYDIM sketch:K 20 3",
    "CMS.INCRBY sketch:K M N",
    "TOPK.RESERVE top:K 3",
    "TOPK.ADD top:K M M M",
    "FT.SUGADD suggestions:K M N INCR PAYLOAD V",
    "FT.SUGDEL suggestions:K M",
    "TDIGEST.CREATE digest:K",
    "TDIGEST.ADD digest:K N N",
    "TDIGEST.QUANTILE digest:K 0.5",
    "TS.ADD series:K N N RETENTION 500 ON_DUPLICATE SUM LABELS member M",
    "TS.INCRBY counter:K 0.1",
    "TS.DEL series:K N N",
    "RPUSH large-list N N N N N N N N",
    "LPOP large-list 2",
    "HSET large-hash N:M N N:M N N:M N N:M N",
    "HSETEX large-hash PX T FIELDS 2 N:M N N:M N",
    "SADD large-set N:M N:M N:M N:M",
    "ZADD large-zset N N:M N N:M N N:M N N:M",
    "XADD large-stream * M N",
];

/// Keys of each type.
const KEYS: usize = 3000;

pub(super) fn random_write(rng: &mut Rng) -> Vec<String> {
    let template = TEMPLATES[rng.below(TEMPLATES.len())];
    template.split(' ').map(|word| fill(word, rng)).collect()
}

fn fill(word: &str, rng: &mut Rng) -> String {
    let is_keyword = word.len() > 1 && word.bytes().take(2).all(|it| it.is_ascii_uppercase());
    let replace = |letter: char| match letter {
        _ if is_keyword => letter.to_string(),
        'K' => rng.below(KEYS).to_string(),
        'M' => format!("m{}", rng.below(30)),
        'N' => rng.below(1000).to_string(),
        'T' => (1 + rng.below(2000)).to_string(),
        'V' => format!("{:x}", rng.bits()).repeat(1 << rng.below(7)),
        _ => letter.to_string(),
    };
    word.chars().map(replace).collect()
}
