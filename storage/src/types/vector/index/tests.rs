use super::{GraphShape, Metric, Probe, VectorIndex};
use crate::Rng;
use crate::types::vector::WalkStep;

const DIMENSIONS: usize = 16;
const METRIC: Metric = Metric::SquaredEuclidean;

struct Fixture {
    index: VectorIndex,
    /// The burst and the vector at each position.
    stored: Vec<(usize, Vec<f32>)>,
    rng: Rng,
}

impl Fixture {
    fn new(seed: u64) -> Fixture {
        eprintln!("seed {seed}");
        let shape = GraphShape {
            links: 8,
            effort: 60,
        };
        Fixture {
            index: VectorIndex::new(DIMENSIONS, METRIC, Some(shape)),
            stored: Vec::new(),
            rng: Rng::new(seed),
        }
    }

    fn near(&mut self, centre: &[f32], spread: f32) -> Vec<f32> {
        let shift =
            |component: &f32| component + spread * (self.rng.below(2001) as f32 / 1000.0 - 1.0);
        centre.iter().map(shift).collect()
    }

    fn add_burst(&mut self, burst: usize, count: usize) {
        let centre = self.near(&[0.0; DIMENSIONS], 1.0);
        for _ in 0..count {
            let vector = self.near(&centre, 0.1);
            self.index.push(&vector);
            self.index.link_next(&mut self.rng);
            self.stored.push((burst, vector));
        }
    }

    fn remove(&mut self, position: usize) {
        self.index.remove(position as u32).for_each(drop);
        self.stored.swap_remove(position);
    }

    fn search(
        &mut self,
        probe: &Probe,
        mut between: impl FnMut(&mut Fixture),
    ) -> Option<Vec<(u32, f32)>> {
        let mut walk = self.index.start_walk(probe, 40).unwrap();
        loop {
            match self.index.continue_walk(walk, probe, 20, &|_| true) {
                WalkStep::Paused(paused) => walk = paused,
                WalkStep::Done(found) => return Some(found),
                WalkStep::Lost => return None,
            }
            between(self);
        }
    }
}

#[test]
fn vectors_that_come_and_go_in_bursts_are_found_by_their_own_value() {
    let mut fixture = Fixture::new(1);
    for burst in 0..60 {
        fixture.add_burst(burst, 100);
        for position in (0..fixture.stored.len()).rev() {
            if fixture.stored[position].0 + 40 == burst {
                fixture.remove(position);
            }
        }
    }
    let missed = (0..4000).step_by(4).filter(|position| {
        let probe = Probe::new(&fixture.stored[*position].1, METRIC);
        fixture.search(&probe, |_| ()).unwrap()[0].0 != *position as u32
    });
    let missed = missed.count();
    assert!(missed <= 15, "missed {missed} of 1000");
}

#[test]
fn a_paused_walk_follows_renumbered_vectors() {
    let mut fixture = Fixture::new(2);
    (0..300).for_each(|burst| fixture.add_burst(burst, 1));
    for _ in 0..30 {
        let wanted = fixture.stored.last().unwrap().1.clone();
        let probe = Probe::new(&wanted, METRIC);
        let churn = |fixture: &mut Fixture| {
            for _ in 0..5 {
                let position = fixture.rng.below(fixture.stored.len());
                if fixture.stored[position].1 != wanted {
                    fixture.remove(position);
                    fixture.add_burst(0, 1);
                }
            }
        };
        let found = fixture.search(&probe, churn).unwrap();
        let positions = Vec::from_iter(found.iter().map(|(position, _)| *position));
        assert_eq!(fixture.stored[positions[0] as usize].1, wanted);
        assert_eq!(
            found,
            Vec::from_iter(fixture.index.distances(&probe, &positions, f32::INFINITY))
        );
        assert!(positions.windows(2).all(|pair| pair[0] != pair[1]));
    }
}

#[test]
fn a_walk_is_lost_after_too_many_removals_or_a_cleared_graph() {
    let mut fixture = Fixture::new(3);
    fixture.add_burst(0, 1200);
    let probe = Probe::new(&[0.0; DIMENSIONS], METRIC);
    assert!(
        fixture
            .search(&probe, |fixture| (0..1025).for_each(|_| fixture.remove(0)))
            .is_none()
    );
    assert!(
        fixture
            .search(&probe, |fixture| fixture.index.unlink_last(usize::MAX))
            .is_none()
    );
}

#[test]
fn a_limit_never_changes_a_distance_up_to_it() {
    let mut fixture = Fixture::new(3);
    let positions = Vec::from_iter(0..60);
    let mut skipped = 0;
    for metric in [
        Metric::Cosine,
        Metric::SquaredEuclidean,
        Metric::InnerProduct,
    ] {
        // The second kind lies far from the origin, and the last ones leave the range of products.
        for (offset, spread) in [
            (0.0, 1.0),
            (1000.0, 1.0),
            (1.0, 1e-4),
            (0.0, 1e-25),
            (0.0, 1e25),
            (0.0, 0.0),
        ] {
            let centre = vec![offset; 64 + fixture.rng.below(400)];
            let mut index = VectorIndex::new(centre.len(), metric, None);
            for _ in 0..=positions.len() {
                index.push(&fixture.near(&centre, spread));
            }
            index.remove(7).for_each(drop);
            let probe = Probe::new(&fixture.near(&centre, spread), metric);
            let exact = Vec::from_iter(index.distances(&probe, &positions, f32::INFINITY));
            for (_, limit) in &exact {
                for (found, wanted) in index.distances(&probe, &positions, *limit).zip(&exact) {
                    let are_beyond = found.1 > *limit && wanted.1 > *limit;
                    assert!(
                        found == *wanted || are_beyond,
                        "{metric:?} {offset} {spread}"
                    );
                    skipped += usize::from(found != *wanted);
                }
            }
        }
    }
    assert!(
        skipped > 1000,
        "the sketches saved only {skipped} comparisons"
    );
}
