use std::collections::BTreeMap;

use super::*;

fn shape(dimensions: usize, quantization: Quantization) -> Shape {
    Shape {
        dimensions,
        quantization,
        links: 8,
    }
}

/// Returns a vector from one of ten clusters, resembling text embeddings.
fn vector(dimensions: usize, rng: &mut Rng) -> Vec<f32> {
    let mut cluster = Rng::new(rng.below(10) as u64);
    let one = |rng: &mut Rng| rng.below(2001) as f32 / 1000.0 - 1.0;
    let components = (0..dimensions).map(|_| one(&mut cluster) + 0.7 * one(rng));
    components.collect()
}

/// Returns the `limit` nearest names. `effort` limits the graph nodes expanded; `None` selects an exact linear scan.
fn nearest(set: &VectorSet, query: &[f32], limit: usize, effort: Option<usize>) -> Vec<Vec<u8>> {
    let mut search = set.search(query, limit, effort);
    assert!(set.resume_search(&mut search, &mut { usize::MAX }, |_| (true, 0)));
    set.results(search)
        .map(|found| found.name.to_vec())
        .collect()
}

/// Returns the share of the ten true nearest neighbours, from a linear scan, that a graph search finds.
fn recall(set: &VectorSet, rng: &mut Rng) -> f64 {
    const QUERIES: usize = 20;
    let found = (0..QUERIES).map(|_| {
        let query = vector(set.shape().dimensions, rng);
        let all = nearest(set, &query, 10, None);
        let found = nearest(set, &query, 40, Some(usize::MAX));
        all.iter().filter(|name| found[..10].contains(name)).count()
    });
    found.sum::<usize>() as f64 / (QUERIES * 10) as f64
}

/// Asserts that all links are bidirectional and all elements reachable.
fn check(set: &VectorSet) {
    let graph = &set.0.graph;
    let mut reached = vec![graph.entry];
    let mut is_reached = vec![false; set.len()];
    while let Some(node_id) = reached.pop() {
        if std::mem::replace(&mut is_reached[node_id as usize], true) {
            continue;
        }
        for level in 0..=graph.node(node_id).level() {
            let links = graph.node(node_id).links(level);
            for (index, link) in links.iter().enumerate() {
                assert!(*link != node_id && !links[..index].contains(link));
                assert!(graph.node(*link).links(level).contains(&node_id));
                reached.push(*link);
            }
        }
    }
    assert!(set.is_empty() || is_reached.iter().all(|is_reached| *is_reached));
}

#[test]
fn recall_stays_high_after_deletions() {
    for (seed, quantization) in (1..).zip([Quantization::None, Quantization::Int8]) {
        let mut rng = Rng::new(seed);
        let mut set = VectorSet::new(shape(16, quantization), None, 1);
        for number in 0..900 {
            let vector = vector(16, &mut rng);
            assert!(set.add(format!("{number}").as_bytes(), &vector, 40, &mut rng));
        }
        check(&set);
        let before = recall(&set, &mut rng);
        for number in 0..900 {
            let name = format!("{number}");
            if number % 3 > 0 {
                assert!(set.remove(name.as_bytes()));
            } else if number % 2 == 0 {
                assert!(!set.add(name.as_bytes(), &vector(16, &mut rng), 40, &mut rng));
            }
        }
        check(&set);
        let after = recall(&set, &mut rng);
        assert!(
            before > 0.95 && after > 0.95,
            "seed {seed}: {before} {after}"
        );
    }
}

#[test]
fn matches_map_model() {
    let (mut rng, mut model) = (Rng::new(7), BTreeMap::new());
    let mut set = VectorSet::new(shape(3, Quantization::None), None, 1);
    for _ in 0..1500 {
        let name = format!("{}", rng.below(60)).into_bytes();
        match rng.below(5) {
            0 | 1 => assert_eq!(set.remove(&name), model.remove(&name).is_some()),
            2 => {
                let text = (rng.below(2) == 0).then(|| b"{}".to_vec());
                let exists = set.set_attributes(&name, text.as_deref());
                let known: Option<&mut (Vec<f32>, Option<Vec<u8>>)> = model.get_mut(&name);
                assert_eq!(exists, known.is_some());
                known.into_iter().for_each(|known| known.1 = text.clone());
            }
            _ => {
                let vector = vector(3, &mut rng);
                let known = model.get(&name).and_then(|known| known.1.clone());
                let is_new = set.add(&name, &vector, 10, &mut rng);
                assert_eq!(is_new, model.insert(name, (vector, known)).is_none());
            }
        }
    }
    check(&set);
    assert!(set.names_from(b"", true).eq(model.keys()));
    let with_attributes = model.values().filter(|known| known.1.is_some());
    assert_eq!(set.count_with_attributes(), with_attributes.count());
    for (rank, (name, (vector, attributes))) in model.iter().enumerate() {
        assert_eq!(set.name(rank), Some(name.as_slice()));
        assert_eq!(set.attributes(name), Some(attributes.as_deref()));
        let kept = set.vector(name).expect("an element");
        let differences = kept
            .iter()
            .zip(vector)
            .map(|(kept, given)| (kept - given).abs());
        assert!(differences.fold(0.0, f32::max) < 1e-5);
    }
}

#[test]
fn search_resumes_across_modifications() {
    let mut rng = Rng::new(3);
    let mut set = VectorSet::new(shape(4, Quantization::Int8), None, 1);
    for number in 0..400 {
        set.add(
            format!("{number}").as_bytes(),
            &vector(4, &mut rng),
            20,
            &mut rng,
        );
    }
    let query = vector(4, &mut rng);
    for effort in [None, Some(usize::MAX)] {
        let expected = nearest(&set, &query, 30, effort);
        let (mut search, mut steps) = (set.search(&query, 30, effort), 1);
        while !set.resume_search(&mut search, &mut { 50 }, |_| (true, 1)) {
            steps += 1;
        }
        let found = set.results(search).map(|found| found.name.to_vec());
        assert_eq!(found.collect::<Vec<_>>(), expected);
        assert!(steps > 3, "{steps}");
    }
    for effort in [None, Some(usize::MAX)] {
        let mut search = set.search(&query, 30, effort);
        while !set.resume_search(&mut search, &mut { 200 }, |_| (true, 1)) {
            let removed = set.name(rng.below(set.len())).map(<[u8]>::to_vec);
            assert!(set.remove(&removed.expect("an element")));
            if rng.below(2) == 0 {
                let name = format!("new {}", set.len());
                set.add(name.as_bytes(), &vector(4, &mut rng), 20, &mut rng);
            }
        }
        let found: Vec<Hit<'_>> = set.results(search).collect();
        assert!(found.is_sorted_by(|one, other| one.distance <= other.distance));
        let names: std::collections::HashSet<_> = found.iter().map(|found| found.name).collect();
        assert!(names.len() == found.len() && found.len() <= 30);
    }
}

#[test]
fn degenerate_vectors_stay_reachable() {
    for component in [1.0, 0.0, f32::NAN, f32::INFINITY] {
        let (mut rng, mut set) = (
            Rng::new(5),
            VectorSet::new(shape(2, Quantization::None), None, 1),
        );
        for number in 0..300 {
            set.add(
                format!("{number}").as_bytes(),
                &[component, component],
                20,
                &mut rng,
            );
        }
        check(&set);
        for number in 0..290 {
            assert!(set.remove(format!("{number}").as_bytes()));
        }
        check(&set);
        assert_eq!(
            nearest(&set, &[component, 1.0], 10, Some(usize::MAX)).len(),
            10
        );
    }
}

#[test]
fn projection_matches_stored_matrix() {
    let mut rng = Rng::new(9);
    for (input, output) in [(1, 1), (3, 2), (17, 16), (64, 64), (100, 7)] {
        let projection = Projection::new(input, output);
        let given = vector(input, &mut rng);
        let matrix: Vec<f32> = (0..input * output)
            .map(|index| projection.entry(index))
            .collect();
        let bytes: Vec<u8> = matrix
            .iter()
            .flat_map(|entry| entry.to_le_bytes())
            .collect();
        let same = Projection::with_matrix(input, output, &bytes).expect("matrix size matches");
        assert_eq!(same.memory(), 0);
        let doubled = matrix.iter().flat_map(|entry| (entry * 2.0).to_le_bytes());
        let doubled: Vec<u8> = doubled.collect();
        let other = Projection::with_matrix(input, output, &doubled).expect("matrix size matches");
        for (row, sum) in matrix.chunks(input).zip(projection.apply(&given)) {
            let products = row.iter().zip(&given).map(|(entry, given)| entry * given);
            assert!((products.sum::<f32>() - sum).abs() < 1e-5);
        }
        let sums = projection
            .apply(&given)
            .into_iter()
            .zip(other.apply(&given));
        assert!(
            sums.into_iter()
                .all(|(one, two)| (one * 2.0 - two).abs() < 1e-5)
        );
        assert!(Projection::with_matrix(input, output, &bytes[1..]).is_none());
    }
}
