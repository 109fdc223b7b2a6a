//! Filters members by score without reading their names.

use std::iter;
use std::ops::Range;

use super::{IterState, Zset};
use crate::StrRef;

impl Zset {
    /// Iterates in order over the members whose score is in `scores` and is mapped to a value by the callback. The
    /// names of other members are never read, which saves a cache miss each.
    pub fn filter_scores<T>(
        &self,
        scores: Range<f64>,
        mut map_score: impl FnMut(f64) -> Option<T>,
    ) -> impl Iterator<Item = (StrRef<'_>, T)> {
        let mut members = self.iter_from(self.rank_where(|score, _| score < scores.start));
        iter::from_fn(move || match &mut members.0 {
            IterState::Forward(items) => {
                items
                    .take_while(|item| item.score < scores.end)
                    .find_map(|item| {
                        let chosen = map_score(item.score)?;
                        Some((StrRef::Bytes(item.name()), chosen))
                    })
            }
            _ => members
                .by_ref()
                .take_while(|(_, score)| *score < scores.end)
                .find_map(|(member, score)| Some((member, map_score(score)?))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Rng, Thresholds};

    #[test]
    fn filters_by_score_in_both_encodings() {
        for (members, encoding) in [(100, "listpack"), (1_000, "skiplist")] {
            let (limits, mut rng, mut zset) = (Thresholds::default(), Rng::new(1), Zset::default());
            for n in 0..members {
                let name = format!("m{n}");
                zset.set(name.as_bytes(), f64::from(n / 2), &limits, &mut rng);
            }
            assert_eq!(zset.encoding(), encoding);
            let odd = |score: f64| (score % 2.0 == 1.0).then_some(score * 10.0);
            let mut chosen = zset.filter_scores(10.0..14.0, odd);
            let expected = [
                ("m22", 110.0),
                ("m23", 110.0),
                ("m26", 130.0),
                ("m27", 130.0),
            ];
            for (name, mapped) in expected {
                let (member, found) = chosen.next().expect(name);
                assert_eq!((member.to_vec(), found), (name.as_bytes().to_vec(), mapped));
            }
            assert!(chosen.next().is_none() && chosen.next().is_none());
            for empty_range in [5.1..5.9, -9.0..0.0, 1e9..1e10] {
                assert_eq!(zset.filter_scores(empty_range, Some).count(), 0);
            }
            assert_eq!(
                zset.filter_scores(0.0..f64::INFINITY, Some).count(),
                zset.len()
            );
        }
    }
}
