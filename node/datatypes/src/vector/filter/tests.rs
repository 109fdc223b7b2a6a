use super::*;

/// Returns whether the filter accepts the attributes, or the text quoted by its syntax error. Expected results come
/// from Redis 8.10.
fn eval(attributes: &str, text: &str) -> Result<bool, String> {
    let filter = Filter::parse(text.as_bytes()).map_err(|error| {
        let message = String::from_utf8_lossy(error.text_bytes()).into_owned();
        let near = message.strip_prefix("ERR syntax error in FILTER expression near: ");
        near.expect("error should have Redis's prefix").to_owned()
    })?;
    Ok(filter.evaluate(attributes.as_bytes()).accepted)
}

#[test]
fn results_match_redis() {
    let film = r#"{"year":1984, "title":"The \"Matrix\"", "tags":["a", 2, ["b"], null], "x":null, "ok":true, "o":{"y":1}}"#;
    for (text, expected) in [
        (".year > 1980 and .year <= 1984", true),
        (".year/2==992&&.year%1000==984", true),
        ("(5+2)*3 == 21 and 2**3**2 == 512 and 8/2/2 == 2", true),
        ("1 - 1 - 1 == -1 and -10 % 3 == -1", true),
        ("1 or 0 and 0", true),
        ("not .year == 2", false),
        ("!(!.ok)", true),
        ("1 !in [1]", false),
        (r#".title == 'The "Matrix"'"#, true),
        (r#""Mat" in .title"#, true),
        (r#""a" in .tags and 2 in .tags and null in .tags"#, true),
        // A nested list and a non-numeric string both coerce to 0, so they are equal.
        (r#""c" in .tags"#, true),
        ("3 in .tags", false),
        (".year in [1, 'x', 1984, ]", true),
        (".x == null", true),
        (".x == 0", false),
        (".none == null", false),
        ("1 or .none", false),
        (".o", false),
        (".", false),
        (".ok == 1", true),
        ("0/0 == 0/0", false),
        (
            "'1e400' > 1 and ' 5' == 5 and '0x10' == 16 and '5x' == 0",
            true,
        ),
        ("'' or []", true),
        ("1 2 +", true),
        (".year -4 == 1980", true),
        (".year-4 == 1980", false),
        ("1\0 and (", true),
    ] {
        assert_eq!(eval(film, text), Ok(expected), "{text}");
    }
}

#[test]
fn error_positions_match_redis() {
    for (text, near) in [
        ("", ""),
        (".x >", ".x >"),
        (".x > 1 @ 2", "@ 2"),
        ("(.x", "(.x"),
        ("1)", "1)"),
        ("()", "()"),
        ("!!.x", "!!.x"),
        (".x = 1", " 1"),
        ("1 AND 1", " 1"),
        (".x == true", ".x == true"),
        (".x < 1e-4", "-4"),
        ("(null)", "(null)"),
        ("null==.x", ".x"),
        (".x in [,]", ",]"),
        ("1 in [-1,- 1]", " 1]"),
        ("'abc", "'abc"),
        (". ", ". "),
    ] {
        assert_eq!(eval("{}", text), Err(near.to_owned()), "{text}");
    }
    let digits = "9".repeat(256);
    assert_eq!(eval("{}", &digits), Err("9".to_owned()));
    assert_eq!(eval("{}", &digits[1..]), Ok(true));
}

#[test]
fn tolerates_malformed_json() {
    for (attributes, text, expected) in [
        (r#"{"x":2"#, ".x==2", true),
        (r#"{"x":2,"x":3}"#, ".x==2", true),
        (r#"{"x":truex,"y":1}"#, ".y", false),
        (r#"{"x":--1,"y":1}"#, ".y", true),
        (r#"{"x":--1,"y":1}"#, ".x", false),
        (r#"{"y":{"a":"}"},"x":1}"#, ".x", true),
        (r#"{"x":[1,2,]}"#, ".x", false),
        (r#"{"x":[1 2]}"#, ".x", false),
        (r#"{"x":"\u0041\/"}"#, ".x=='u0041/'", true),
        (r#"{"x":"\"#, ".x", false),
        (r#"{"x":"#, ".x", false),
        ("[1]", ".x", false),
        ("", "1", true),
    ] {
        assert_eq!(eval(attributes, text), Ok(expected), "{attributes} {text}");
    }
}

/// Long or deeply nested input must not overflow the stack or take unbounded time.
#[test]
fn hostile_input_is_bounded() {
    let open = "(".repeat(1 << 20);
    assert_eq!(eval("{}", &open), Err(open.clone()));
    let deep = format!("{open}1{}", ")".repeat(1 << 20));
    assert_eq!(eval("{}", &deep), Ok(true));
    let nested = format!("{{\"x\":{}", "[".repeat(1 << 20));
    assert_eq!(eval(&nested, ".x"), Ok(false));
    let long = format!("{{\"x\":\"{}\"}}", "y".repeat(1 << 20));
    let repeated = format!("1{}", " and .x == .x".repeat(10_000));
    let filter = Filter::parse(repeated.as_bytes()).expect("expression should compile");
    let verdict = filter.evaluate(long.as_bytes());
    assert!(
        !verdict.accepted && verdict.work < 2 * COMPARED_MAX,
        "{verdict:?}"
    );
}
