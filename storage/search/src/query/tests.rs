use almandine_storage::Rng;

use super::{Analysis, Dialect, Options, Pattern, Query};
use crate::error::Result;
use crate::expression::{Allowance, Expression};
use crate::schema::{Catalog, Source};
use crate::value::Value;

pub(crate) fn seeded() -> Rng {
    let seed = std::env::var("TEST_SEED").map_or(1000, |it| it.parse().expect("a number"));
    eprintln!("TEST_SEED={seed}");
    Rng::new(seed)
}

fn parser(dialect: Dialect) -> impl Fn(&str) -> Result<String> {
    let schema = "FT.CREATE i SCHEMA t TEXT u TEXT g TAG INDEXMISSING n NUMERIC p GEO v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2";
    let mut catalog = Catalog::default();
    catalog
        .apply(
            &Vec::from_iter(schema.split(' ').map(Vec::from)),
            Source::Client,
        )
        .expect("a valid schema");
    let options = Options {
        dialect,
        is_verbatim: true,
        parameters: [(&b"x"[..], &b"1"[..])].into(),
        ..Options::default()
    };
    move |text| {
        let definition = catalog.find(b"i").expect("the index");
        let tree = Query::parse(text.as_bytes(), definition, &options)?.explain(definition);
        Ok(tree.split_whitespace().collect())
    }
}

fn soup(rng: &mut Rng, tokens: &str) -> String {
    let tokens = Vec::from_iter(tokens.split(' ').chain([" "; 4]));
    (0..rng.below(9))
        .map(|_| tokens[rng.below(tokens.len())])
        .collect()
}

/// Returns a query with all parentheses, and its tree.
fn random_tree(rng: &mut Rng, depth: usize) -> (String, String) {
    let leaves = [
        ("dog", "dog"),
        ("@u:do*", "@u:PREFIX{do*}"),
        ("@g:{ A\\-b | c }", "TAG:@g{a-bc}"),
        ("@n:[-1 2]", "NUMERIC{-1.0<=@n<=2.0}"),
        ("\"x, y\"", "EXACT{xy}"),
    ];
    if depth == 0 {
        let (text, tree) = leaves[rng.below(leaves.len())];
        return (text.to_owned(), tree.to_owned());
    }
    let [(left, first), (right, second)] =
        [depth - 1, rng.below(depth)].map(|it| random_tree(rng, it));
    match rng.below(4) {
        0 => (
            format!("({left}) ({right})"),
            format!("INTERSECT{{{first}{second}}}"),
        ),
        1 => (
            format!("({left})|({right})"),
            format!("UNION{{{first}{second}}}"),
        ),
        2 => (format!("-({left})"), format!("NOT{{{first}}}")),
        _ => (format!("~( {left} )"), format!("OPTIONAL{{{first}}}")),
    }
}

#[test]
fn a_printed_tree_parses_to_itself_in_every_dialect() {
    let mut rng = seeded();
    for parse in [Dialect::One, Dialect::Two].map(parser) {
        for _ in 0..500 {
            let (text, tree) = random_tree(&mut rng, 4);
            assert_eq!(parse(&text), Ok(tree), "{text}");
        }
    }
}

#[test]
fn dialects_differ_in_precedence() {
    let (one, two) = (parser(Dialect::One), parser(Dialect::Two));
    for (text, first, second) in [
        ("-x y", "-(x y)", "(-x) y"),
        ("@t:'x y'", "@t:(x y)", "@t:\"x y\""),
        ("@t:x y", "@t:(x y)", "(@t:x) y"),
        ("x y | z", "(x y) | z", "(x y) | z"),
        (
            "@t:x | y @n:[1 2]",
            "(@t:(x|y)) @n:[1 2]",
            "(@t:x) | (y @n:[1 2])",
        ),
    ] {
        assert_eq!(
            one(text).expect("it parses"),
            two(first).expect("it parses")
        );
        assert_eq!(
            two(text).expect("it parses"),
            two(second).expect("it parses")
        );
    }
}

#[test]
fn random_tokens_parse_or_fail_with_one_line() {
    let (mut rng, mut accepted) = (seeded(), 0);
    let tokens = "( ) [ ] { } | - ~ * % \" ' w' \\ $x $ @ @t: @g:{ @n:[ @n> @v:[VECTOR_RANGE =>[KNN @v =>{$slop: ismissing( @g é the dog 1 .5 , \n";
    for parse in [Dialect::One, Dialect::Two].map(parser) {
        for _ in 0..20_000 {
            match parse(&soup(&mut rng, tokens)) {
                Ok(_) => accepted += 1,
                Err(error) => assert!(!error.to_string().contains('\n'), "{error}"),
            }
        }
    }
    assert!(accepted > 1000);
}

#[test]
fn parentheses_do_not_change_a_random_expression() {
    let mut rng = seeded();
    let evaluate = |text: &str| {
        Expression::parse(text.as_bytes(), &mut |_| Ok(0))?
            .evaluate(&[Value::Number(2.0)], &mut Allowance::of(&[]))
    };
    for _ in 0..20_000 {
        let text = soup(
            &mut rng,
            "( ) @a 1 1e -9 + * ^ % == < && ! 'é,%s' ' , substr('ab', split( format( exists( NULL",
        );
        if let Ok(value) = evaluate(&text) {
            assert_eq!(evaluate(&format!("({text})")), Ok(value), "{text}");
        }
    }
}

#[test]
fn size_and_nesting_are_limited() {
    for parse in [Dialect::One, Dialect::Two].map(parser) {
        for (unit, count, limit) in [
            ("(", 999, "levels"),
            ("-", 999, "levels"),
            ("@t:", 999, "levels"),
            ("x ", 5000, "clauses"),
            ("x", 2 << 20, "bytes"),
        ] {
            assert!(
                parse(&unit.repeat(count))
                    .expect_err("too much")
                    .to_string()
                    .ends_with(limit)
            );
        }
    }
}

#[test]
fn fuzzy_words_count_edits_of_characters() {
    for (term, distance) in [
        ("käse", 0),
        ("kase", 1),
        ("äse", 1),
        ("käser", 1),
        ("käes", 2),
        ("k", 3),
        ("", 4),
    ] {
        for edits in 0..=3 {
            assert_eq!(
                Pattern::Fuzzy("käse".chars().collect(), edits)
                    .matches(term.as_bytes(), Analysis::default()),
                distance <= edits,
                "{term}"
            );
        }
    }
}

#[test]
fn wildcards_agree_with_key_patterns_on_ascii() {
    let mut rng = seeded();
    for _ in 0..20_000 {
        let pattern = soup(&mut rng, r"a b * ? \* \\").replace(' ', "");
        let term = soup(&mut rng, r"a a b * \").replace(' ', "") + "a";
        assert_eq!(
            Pattern::Glob(pattern.clone().into()).matches(term.as_bytes(), Analysis::default()),
            almandine_storage::primitives::glob::matches(pattern.as_bytes(), term.as_bytes()),
            "{pattern} {term}"
        );
    }
}
