//! Tests of sorted sets.

use std::collections::BTreeMap;

use super::*;

fn ordered(model: &BTreeMap<Vec<u8>, f64>) -> Vec<(Vec<u8>, f64)> {
    let mut all: Vec<_> = model
        .iter()
        .map(|(member, score)| (member.clone(), *score))
        .collect();
    all.sort_by(|a, b| a.1.partial_cmp(&b.1).unwrap().then_with(|| a.0.cmp(&b.0)));
    all
}

fn contents(zset: &Zset) -> Vec<(Vec<u8>, f64)> {
    zset.iter()
        .map(|(member, score)| (member.to_vec(), score))
        .collect()
}

#[test]
fn matches_sorted_map_in_both_encodings() {
    for seed in 0..8_u64 {
        let limits = Thresholds {
            zset_max_listpack_entries: if seed % 2 == 0 { 4000 } else { 20 },
            ..Thresholds::default()
        };
        let (mut rng, mut zset, mut model) = (Rng::new(seed), Zset::default(), BTreeMap::new());
        for step in 0..4_000 {
            let member = format!("m{}", rng.below(300)).into_bytes();
            let score = match rng.below(4) {
                0 => rng.below(10) as f64,
                1 => f64::INFINITY,
                2 => -0.0,
                _ => rng.below(1_000) as f64 / 7.0,
            };
            if rng.below(3) > 0 {
                assert_eq!(
                    zset.set(&member, score, &limits, &mut rng),
                    model.insert(member.clone(), score)
                );
            } else {
                assert_eq!(zset.remove(&member), model.remove(&member));
            }
            if step % 100 == 0 {
                let all = ordered(&model);
                assert_eq!(contents(&zset), all, "seed {seed} step {step}");
                assert_eq!(
                    zset.rank(&member),
                    all.iter().position(|(name, _)| *name == member)
                );
                assert_eq!(zset.score(&member), model.get(&member).copied());
                let rank = rng.below(all.len() + 1);
                let back: Vec<_> = zset
                    .iter_back_from(rank)
                    .map(|(member, score)| (member.to_vec(), score))
                    .collect();
                let expected: Vec<_> = all.iter().take(rank + 1).rev().cloned().collect();
                assert!(rank == all.len() || back == expected);
                assert_eq!(
                    zset.rank_where(|score, _| score < 5.0),
                    all.iter().filter(|(_, score)| *score < 5.0).count()
                );
                assert_eq!(contents(&zset.clone()), all);
            }
        }
        let mut all = ordered(&model);
        let range = all.len() / 3..all.len() / 2;
        zset.remove_range(range.clone());
        all.drain(range);
        assert_eq!(contents(&zset), all);
    }
}

#[test]
fn encoding_follows_limits() {
    let (limits, mut rng, mut zset) = (Thresholds::default(), Rng::new(1), Zset::default());
    for n in 0..128 {
        zset.set(n.to_string().as_bytes(), f64::from(n), &limits, &mut rng);
    }
    assert_eq!(zset.encoding(), "listpack");
    zset.set(b"5", 1000.0, &limits, &mut rng);
    assert_eq!(zset.encoding(), "listpack");
    zset.set(b"more", 1.0, &limits, &mut rng);
    assert_eq!(zset.encoding(), "skiplist");
    let mut long = Zset::default();
    long.set(&[b'x'; 65], 1.0, &limits, &mut rng);
    assert_eq!((long.encoding(), long.len()), ("skiplist", 1));
}
