//! Random queries that are compared with a scan of the documents. The process tests include this file too.

use std::collections::{BTreeMap, BTreeSet};

use almandine_storage::Rng;

pub(super) const CREATE: &str = "FT.CREATE i PREFIX 1 d: SCHEMA t TEXT g TAG INDEXMISSING n NUMERIC v VECTOR HNSW 6 TYPE UINT8 DIM 3 DISTANCE_METRIC L2";
/// Words that start alike have the same stem.
const WORDS: [&str; 7] = ["walk", "walking", "walked", "jump", "jumps", "red", "green"];

const REDUCERS: [(&str, Reducer); 2] = [
    ("SUM", |numbers| match numbers {
        [] => "nan".to_owned(),
        _ => numbers.iter().sum::<usize>().to_string(),
    }),
    ("COUNT_DISTINCT", |numbers| {
        BTreeSet::from_iter(numbers).len().to_string()
    }),
];

type Reducer = fn(&[usize]) -> String;
pub(super) type Document = BTreeMap<String, String>;
type Test = Box<dyn Fn(&Document) -> bool>;

pub(super) struct Model {
    pub(super) rng: Rng,
    pub(super) documents: BTreeMap<String, Document>,
}

pub(super) fn split(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

fn parts<'a>(document: &'a Document, field: &str) -> Vec<&'a str> {
    document
        .get(field)
        .into_iter()
        .flat_map(|it| it.split(','))
        .collect()
}

pub(super) fn number(document: &Document) -> Option<usize> {
    document.get("n")?.parse().ok()
}

fn occurrences(document: &Document, word: &str) -> usize {
    parts(document, "t")
        .iter()
        .filter(|it| it[..3] == word[..3])
        .count()
}

fn counted(total: usize, rows: Vec<String>) -> String {
    [vec![total.to_string()], rows].concat().join(" ")
}

impl Model {
    pub(super) fn with_rng(rng: Rng) -> Model {
        Model {
            rng,
            documents: BTreeMap::new(),
        }
    }

    pub(super) fn word(&mut self) -> &'static str {
        WORDS[self.rng.below(WORDS.len())]
    }

    fn query(&mut self, depth: usize) -> (String, Test) {
        let (word, next, low) = (self.word(), self.word(), self.rng.below(40));
        let ((left, first), (right, second)) = match self.rng.below(if depth == 0 { 6 } else { 14 })
        {
            0 => {
                return (
                    word.to_owned(),
                    Box::new(move |it| occurrences(it, word) > 0),
                );
            }
            1 => {
                return (
                    format!("@t:{word}*"),
                    Box::new(move |it| parts(it, "t").iter().any(|it| it.starts_with(word))),
                );
            }
            2 => {
                return (
                    format!("\"{word} {next}\""),
                    Box::new(move |it| parts(it, "t").windows(2).any(|it| it == [word, next])),
                );
            }
            3 => {
                return (
                    format!("@g:{{{}}}", low % 5),
                    Box::new(move |it| parts(it, "g").contains(&&*(low % 5).to_string())),
                );
            }
            4 => {
                return (
                    format!("@n:[{low} ({}]", low + 20),
                    Box::new(move |it| number(it).is_some_and(|it| (low..low + 20).contains(&it))),
                );
            }
            5 => {
                return (
                    "ismissing(@g)".to_owned(),
                    Box::new(|it| !it.contains_key("g")),
                );
            }
            _ => (self.query(depth - 1), self.query(depth - 1)),
        };
        match self.rng.below(4) {
            0 => (
                format!("({left} {right})"),
                Box::new(move |it| first(it) && second(it)),
            ),
            1 => (
                format!("({left} | {right})"),
                Box::new(move |it| first(it) || second(it)),
            ),
            2 => (format!("({left} ~{right})"), first),
            _ => (format!("-{left}"), Box::new(move |it| !first(it))),
        }
    }

    /// Checks a page, groups and the nearest vectors for each of several queries.
    pub(super) fn compare(&mut self, run: &mut dyn FnMut(&str) -> String) {
        let mut ask = |line: String| run(&format!("{line} DIALECT 2 TIMEOUT 50000"));
        for _ in 0..10 {
            let ((query, test), offset, count) =
                (self.query(3), self.rng.below(8), self.rng.below(30));
            let mut matches = Vec::from_iter(self.documents.iter().filter(|it| test(it.1)));
            matches.sort_by_key(|it| std::cmp::Reverse(number(it.1)));
            let page = matches
                .iter()
                .skip(offset)
                .take(count)
                .map(|it| it.0.clone())
                .collect();
            assert_eq!(
                ask(format!(
                    "FT.SEARCH i '{query}' NOCONTENT SORTBY n DESC LIMIT {offset} {count}"
                )),
                counted(matches.len(), page),
                "{query}"
            );

            let mut groups = BTreeMap::<_, Vec<usize>>::new();
            for (tag, it) in matches.iter().filter_map(|it| Some((it.1.get("g")?, it.1))) {
                groups.entry(tag).or_default().extend(number(it));
            }
            for (reducer, reduce) in REDUCERS {
                let rows = groups
                    .iter()
                    .take(10)
                    .map(|(tag, it)| format!("g {tag} r {}", reduce(it)))
                    .collect();
                let line = format!(
                    "FT.AGGREGATE i '{query}' FILTER exists(@g) GROUPBY 1 @g REDUCE {reducer} 1 @n AS r SORTBY 1 @g"
                );
                assert_eq!(ask(line), counted(groups.len(), rows), "{query}");
            }

            let distance = |it: &String| {
                it.bytes()
                    .zip(*b"472")
                    .map(|(a, b)| usize::from(a.abs_diff(b)).pow(2))
                    .sum::<usize>()
            };
            let mut distances =
                Vec::from_iter(matches.iter().filter_map(|it| it.1.get("v").map(distance)));
            distances.sort_unstable();
            let nearest = Vec::from_iter(distances.iter().take(count).map(|it| format!("d {it}")));
            assert_eq!(
                ask(format!(
                    "FT.AGGREGATE i '({query})=>[KNN {count} @v $p AS d]' PARAMS 2 p 472"
                )),
                counted(nearest.len(), nearest),
                "{query}"
            );
        }
        let word = self.word();
        self.check_scores(
            word,
            &split(&ask(format!("FT.SEARCH i {word} NOCONTENT WITHSCORES")))[1..],
        );
    }

    fn check_scores(&self, word: &str, found: &[String]) {
        let (all, length) = (self.documents.len() as f64, |it: &Document| {
            parts(it, "t").len() as f64
        });
        let mean = self.documents.values().map(length).sum::<f64>() / all;
        let matches = Vec::from_iter(
            self.documents
                .values()
                .filter(|it| occurrences(it, word) > 0),
        );
        let rarity = ((all + 1.0) / (matches.len() as f64 + 0.5)).ln();
        let score = |it: &Document| {
            rarity * 2.2 / (1.0 + (0.3 + 0.9 * length(it) / mean) / occurrences(it, word) as f64)
        };
        let mut best = Vec::from_iter(matches.into_iter().map(score));
        best.sort_by(|a, b| b.total_cmp(a));
        assert_eq!(found.len(), 2 * best.len().min(10), "{found:?}");
        for (pair, expected) in found.chunks(2).zip(best) {
            let scores = [
                score(&self.documents[&pair[0]]),
                pair[1].parse().expect("a score"),
            ];
            assert!(
                scores.iter().all(|it| (it - expected).abs() < 1e-9),
                "{word}: {found:?}, expected {expected}"
            );
        }
    }
}
