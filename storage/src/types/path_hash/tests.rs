use super::*;

type Model = BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>;

/// Returns a random path over a small alphabet, so that many share prefixes.
fn path(rng: &mut Rng) -> Vec<u8> {
    let bytes = [0, b'a', 255];
    (0..rng.below(6)).map(|_| bytes[rng.below(3)]).collect()
}

fn check(hash: &PathHash, model: &Model) {
    let found = hash.iter_from(Unbounded).map(|(path, fields)| {
        let pairs = fields.iter().map(|(f, v)| (f.to_vec(), v.to_vec()));
        (path.to_vec(), pairs.collect())
    });
    assert_eq!(found.collect::<Model>(), *model);
    let fields = model.values().map(BTreeMap::len);
    assert_eq!(hash.fields(), fields.sum::<usize>());
    assert_eq!(hash.len(), model.len());
}

#[test]
fn matches_nested_map() {
    let limits = Thresholds::default();
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let (mut hash, mut model) = (PathHash::default(), Model::new());
        for step in 0..2_000 {
            let (path, field) = (path(&mut rng), rng.below(4).to_string().into_bytes());
            match rng.below(10) {
                0 => assert_eq!(hash.remove_path(&path), model.remove(&path).is_some()),
                1 if rng.below(8) == 0 => {
                    let before = model.len();
                    model.retain(|other, _| !other.starts_with(&path));
                    assert_eq!(hash.remove_prefix(&path), before - model.len());
                }
                2..=4 => {
                    let removed = model
                        .get_mut(&path)
                        .and_then(|fields| fields.remove(&field));
                    model.retain(|_, fields| !fields.is_empty());
                    let names = [field.as_slice(), b"none", &field].into_iter();
                    let count = hash.remove(&path, names);
                    assert_eq!(count, usize::from(removed.is_some()), "seed {seed}");
                }
                _ => {
                    let pairs = [(field.as_slice(), b"old".as_slice()), (&field, b"new")];
                    hash.set(&path, pairs.into_iter(), &limits, &mut rng);
                    let fields = model.entry(path.clone()).or_default();
                    fields.insert(field, b"new".to_vec());
                }
            }
            let found: Vec<&[u8]> = hash.prefixes(&path).map(|(path, _)| path).collect();
            let expected = model.keys().rev().filter(|known| path.starts_with(known));
            assert!(found.into_iter().eq(expected), "seed {seed} step {step}");
            let below = model.keys().filter(|known| known.starts_with(&path));
            assert_eq!(hash.count_prefix(&path), below.count(), "seed {seed}");
        }
        check(&hash, &model);
        check(&hash.clone(), &model);
    }
}

/// The worst case for `prefixes`: each path that is a prefix of the text except for its last byte costs a tree lookup.
#[test]
fn prefixes_skips_near_misses() {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), PathHash::default());
    let text = vec![b'b'; 3_000];
    for len in 0..text.len() {
        let path = [&text[..len], b"a"].concat();
        let pairs = [(b"f".as_slice(), b"v".as_slice())];
        hash.set(&path, pairs.into_iter(), &limits, &mut rng);
    }
    assert_eq!(hash.prefixes(&text).count(), 0);
    let pairs = [(b"f".as_slice(), b"v".as_slice())];
    hash.set(b"", pairs.into_iter(), &limits, &mut rng);
    assert_eq!(hash.prefixes(&text).count(), 1);
}
