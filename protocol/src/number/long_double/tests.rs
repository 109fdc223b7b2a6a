use super::*;

#[test]
fn many_digits_offset_a_large_negative_exponent() {
    let text = format!("1{}e-7000", "0".repeat(3000));
    assert_eq!(
        LongDouble::parse(text.as_bytes()),
        LongDouble::parse(b"1e-4000")
    );
}

#[test]
fn long_doubles_add_as_x86_does() {
    for (a, b, sum) in [
        ("10.50", "0.1", "10.6"),
        ("5.0e3", "200", "5200"),
        ("3", "1.1", "4.1"),
        ("1", "-1", "0"),
        ("-0.5", "0.25", "-0.25"),
        ("0.1", "0.2", "0.3"),
        ("1e17", "0.1", "100000000000000000.1015625"),
        ("17179869184.00000000001", "0", "17179869184"),
        ("1", "0x10", "17"),
        ("1e-4940", "0", "0"),
    ] {
        let [a, b] = [a, b].map(|text| LongDouble::parse(text.as_bytes()).unwrap());
        assert_eq!(a.plus(b).unwrap().to_string(), sum);
    }
    let huge = LongDouble::parse(b"1e4932").unwrap();
    assert_eq!(huge.plus(huge), Err(Infinite));
    assert_eq!(LongDouble::parse(b"1e5000"), None);
    assert_eq!(LongDouble::parse(b"1e-4990"), None);
}

#[test]
fn fast_path_matches_general_parser() {
    let mut state = 7_u64;
    for _ in 0..20_000 {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let number = (state >> 1) >> (state % 60);
        let mut text = number.to_string();
        text.insert((state >> 40) as usize % (text.len() + 1), '.');
        let quick = LongDouble::parse_short(false, text.as_bytes());
        let (numerator, denominator, exponent) = parse_decimal(text.as_bytes()).unwrap();
        let slow = LongDouble::round(false, numerator, denominator, exponent);
        assert_eq!(quick, slow.ok(), "{text}");
        // Addition must also match the big-integer result.
        let addend = LongDouble::from(state as i64);
        let (a, b) = (
            BigUint::from(addend.mantissa),
            BigUint::from(quick.unwrap().mantissa),
        );
        let low = addend.exponent.min(quick.unwrap().exponent);
        let shift = |number: LongDouble| (number.exponent - low) as u64;
        let sum = (a << shift(addend)) + (b << shift(quick.unwrap()));
        let one = BigUint::from(1_u8);
        let slow = LongDouble::round(false, sum, one, low);
        let addend = LongDouble {
            negative: false,
            ..addend
        };
        assert_eq!(addend.plus(quick.unwrap()), slow, "{text} and {addend}");
    }
}

#[test]
fn long_doubles_print_with_17_digits() {
    for (text, full) in [
        ("0", "0"),
        ("0.1", "0.1"),
        ("0.30000000000000004", "0.30000000000000004"),
        ("3.14159265358979312", "3.1415926535897931"),
        ("1e400", "1e+400"),
        ("1e-7", "1e-07"),
        ("123456789.123456789", "123456789.12345679"),
        ("9223372036854775807", "9.2233720368547758e+18"),
        ("-123456789012345678", "-1.2345678901234568e+17"),
        ("10000000000000001", "10000000000000001"),
        ("99999999999999999.9", "1e+17"),
        ("5e-324", "5e-324"),
        ("1e-4940", "9.9999999999605325e-4941"),
    ] {
        let mut out = Vec::new();
        let number = LongDouble::parse(text.as_bytes()).unwrap();
        number.write_g17(&mut out);
        assert_eq!(String::from_utf8_lossy(&out), full);
    }
}

#[test]
fn to_i64_truncates() {
    for (text, expected) in [
        ("0", Some(0)),
        ("-2.5", Some(-2)),
        ("0.9", Some(0)),
        ("9223372036854775807", Some(i64::MAX)),
        ("-9223372036854775808", Some(i64::MIN)),
        ("9223372036854775808", None),
        ("1e400", None),
    ] {
        let number = LongDouble::parse(text.as_bytes()).unwrap();
        assert_eq!(number.to_i64(), expected, "{text}");
    }
    assert_eq!(
        LongDouble::from(i64::MIN),
        LongDouble::parse(b"-9223372036854775808").unwrap()
    );
}

#[test]
fn long_doubles_are_ordered() {
    let ascending = [
        "-1.18e4932",
        "-2",
        "-1.5",
        "-1",
        "-1e-4950",
        "0",
        "1e-4950",
        "1e-4940",
        "0.1",
        "1",
        "1.00000000000000001",
        "2",
        "1e4932",
    ];
    let numbers = ascending.map(|text| LongDouble::parse(text.as_bytes()).unwrap());
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
    assert!(LongDouble::MIN < numbers[0] && numbers[12] < LongDouble::MAX);
    assert_eq!(LongDouble::parse(b"-0"), Some(LongDouble::ZERO));
    assert_eq!(LongDouble::ZERO.minus(LongDouble::MAX), Ok(LongDouble::MIN));
    assert_eq!(LongDouble::MAX.minus(LongDouble::MIN), Err(Infinite));
}

#[test]
fn thousandths_are_rounded_up() {
    for (text, thousandths) in [
        ("0", 0),
        ("-0", 0),
        ("1.5", 1500),
        ("0.0001", 1),
        ("1e-4900", 1),
        ("-0.0001", 0),
        ("-1.0001", -1000),
        ("-1.5", -1500),
        ("0x10", 16_000),
        ("123456789.123", 123_456_789_123),
        ("9223372036854775", 9_223_372_036_854_775_000),
        ("9223372036854775.808", i64::MAX),
        ("1e15", 1_000_000_000_000_000_000),
        ("1e16", i64::MAX),
        ("-1e16", i64::MIN),
        ("1e4932", i64::MAX),
        ("-1e4932", i64::MIN),
    ] {
        let number = LongDouble::parse(text.as_bytes()).unwrap();
        assert_eq!(number.ceil_thousandths(), thousandths, "{text}");
    }
}

#[test]
fn doubles_keep_their_value() {
    for number in [
        0.5,
        -0.07,
        1e300,
        5e-324,
        2.2250738585072014e-308,
        123_456.75,
    ] {
        let text = format!("{number:.1100}");
        let (exact, kept) = (
            LongDouble::parse(text.as_bytes()),
            LongDouble::try_from(number),
        );
        assert_eq!(kept.ok(), exact, "{number}");
    }
    assert_eq!(LongDouble::try_from(-0.0), Ok(LongDouble::ZERO));
    assert_eq!(LongDouble::try_from(f64::NAN), Err(Infinite));
}

#[test]
fn long_decimals_parse_and_print_as_with_big_integers() {
    let mut state = 11_u128;
    for _ in 0..10_000 {
        state = state
            .wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645)
            .wrapping_add(1);
        let random = (state >> 96) as usize;
        let mut text = (state >> (6 + random % 100)).to_string();
        text.insert(
            text.len()
                .saturating_sub(random / 100 % (FAST_POWER_MAX + 1)),
            '.',
        );
        let general = LongDouble::parse(format!("{text}e0").as_bytes());
        assert_eq!(
            LongDouble::parse_short(false, text.as_bytes()),
            general,
            "{text}"
        );
        // Trailing zero bits produce ties.
        let number = LongDouble {
            negative: false,
            mantissa: ((state >> 32) as u64) << (random % 61),
            exponent: -(random as i64 % 128),
        };
        assert_eq!(
            number.to_fixed_point().map(BigUint::from),
            Some(number.div_pow10(-17)),
            "{number:?}"
        );
    }
}
