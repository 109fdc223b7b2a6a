use std::collections::BTreeSet;

use super::Prefixes;
use super::id_set::{IdSet, Union};
use crate::id::DocId;
use crate::query::tests::seeded;

#[test]
fn a_posting_set_equals_a_plain_set_as_it_grows_and_shrinks() {
    let mut rng = seeded();
    let mut set = IdSet::default();
    let mut model = BTreeSet::new();
    for turn in 0..20_000 {
        let id = DocId(rng.below(400) as u32 * 300);
        if turn % 5000 < 1500 && rng.below(8) > 0 {
            set.insert(id);
            model.insert(id);
        } else {
            set.remove(id);
            model.remove(&id);
        }
        assert_eq!(set.is_empty(), model.is_empty());
        assert_eq!(set.last(), model.last().copied());
        if turn % 50 == 0 {
            let mut union = Union::default();
            union.add(&set);
            assert!(union.finish().iter().eq(model.iter().copied()));
        }
    }
}

#[test]
fn prefixes_find_each_covering_index_once() {
    let mut rng = seeded();
    let mut name =
        |longest: usize| Vec::from_iter((0..rng.below(longest + 1)).map(|_| rng.below(2) as u8));
    let mut prefixes = Prefixes::default();
    let mut model = vec![Vec::new(); 7];
    for turn in 0..5000 {
        let index = turn % model.len();
        prefixes.remove(index, &model[index]);
        model[index] = (0..turn % 4).map(|_| name(4)).collect();
        prefixes.insert(index, &model[index]);
        let key = name(5);
        let mut found = Vec::from_iter(prefixes.matching(&key));
        found.sort_unstable();
        let covers = |index: &usize| model[*index].iter().any(|prefix| key.starts_with(prefix));
        assert_eq!(found, Vec::from_iter((0..model.len()).filter(covers)));
    }
}
