//! Tests of behaviour that transcripts cannot cover: propagation, work limits and the bounding-box filter.

use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::area::{Area, Shape};
use super::place::Point;
use crate::commands::testing::Bench;

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ')
        .map(|word| word.as_bytes().to_vec())
        .collect()
}

fn some_place(rng: &mut Rng) -> Point {
    Point {
        longitude: rng.below(3_600_001) as f64 / 1e4 - 180.0,
        latitude: rng.below(1_700_001) as f64 / 1e4 - 85.0,
    }
}

/// Builds a fixture with `members` random points.
fn earth(members: usize) -> Bench {
    let (mut bench, mut rng) = (Bench::new(), Rng::new(9));
    for chunk in (0..members).step_by(1_000) {
        let mut request = words("GEOADD earth");
        for member in chunk..members.min(chunk + 1_000) {
            let place = some_place(&mut rng);
            request.extend(words(&format!(
                "{} {} m{member}",
                place.longitude, place.latitude
            )));
        }
        assert!(bench.request(&request).starts_with(b":"));
    }
    bench
}

#[test]
fn replicas_are_told_of_scores() {
    let mut bench = Bench::new();
    for (line, expected) in [
        (
            "GEOADD g 13.361389 38.115556 Palermo 2 2 x",
            "1 | zadd g | ZADD g 3479099956230698 Palermo 3378191666521995 x",
        ),
        ("GEOADD g NX 1 1 x", "0 | "),
        (
            "GEOADD g XX ch 1 1 x",
            "1 | zadd g | ZADD g XX ch 3377822707026402 x",
        ),
        (
            "GEOADD g 180 85.05112878 edge",
            "1 | zadd g | ZADD g 13510798882111488 edge",
        ),
        (
            "GEOSEARCHSTORE d g FROMMEMBER x BYRADIUS 9e9 km",
            "2 | geosearchstore d",
        ),
        ("GEORADIUS g 2 2 1 m STORE d", "1 | del d"),
        ("GEORADIUS g 2 2 1 m STORE d", "0 | "),
    ] {
        assert_eq!(bench.told(line), expected, "{line}");
    }
}

/// The bounding-box filter must not reject a point that the distance check accepts.
#[test]
fn no_place_of_an_area_is_refused_at_a_glance() {
    let mut rng = Rng::new(3);
    let mut found = 0;
    for _ in 0..20_000 {
        let center = some_place(&mut rng);
        let size = 10_f64.powi(rng.below(9) as i32) * (1 + rng.below(99)) as f64 / 10.0;
        // Use points on the boundary, where rounding matters.
        let (north, east) = (
            rng.below(2_001) as f64 / 1e3 - 1.0,
            rng.below(2_001) as f64 / 1e3 - 1.0,
        );
        let degrees = size / 111_226.0;
        let latitude = (center.latitude + north * degrees).clamp(-85.0, 85.0);
        let longitude = center.longitude + east * degrees / latitude.to_radians().cos();
        let place = Point {
            longitude: (longitude + 540.0).rem_euclid(360.0) - 180.0,
            latitude,
        };
        let score = place.score() as f64;
        let place = Point::of_score(score);
        let distance = center.distance_to(place);
        let circle = Shape::Circle { radius: distance };
        let within = Area::new(center, circle, 1.0).distance_within(score);
        assert_eq!(within, Some(distance), "{center:?} {place:?}");
        let beside = Point {
            longitude: center.longitude,
            latitude: place.latitude,
        };
        let rectangle = Shape::Rectangle {
            width: 2.0 * place.distance_to(beside),
            height: 2.0 * place.distance_north(center),
        };
        let within = Area::new(center, rectangle, 1.0).distance_within(score);
        found += usize::from(within.is_some());
    }
    assert_eq!(found, 20_000);
}

#[test]
fn sizes_without_measure_are_answered_at_once() {
    let mut bench = earth(1_000);
    let begin = Instant::now();
    for size in [
        "0",
        "-0",
        "5e-324",
        "1e-300",
        "1e308",
        "1.7976931348623157e308",
        "inf",
        "20037726.37",
    ] {
        for unit in ["m", "km", "ft", "mi"] {
            for place in ["0 0", "180 85.05112878", "-180 -85.05112878", "13.3 38.1"] {
                let from = format!("GEOSEARCH earth FROMLONLAT {place}");
                for by in [
                    format!("BYRADIUS {size} {unit}"),
                    format!("BYBOX {size} 1 {unit}"),
                ] {
                    for count in ["", " COUNT 1", " COUNT 9223372036854775807 ANY DESC"] {
                        let reply = bench.run(&format!("{from} {by}{count}"));
                        assert!(reply.starts_with('*'), "{reply}");
                    }
                }
            }
        }
    }
    assert!(begin.elapsed() < Duration::from_secs(60));
    assert_eq!(
        bench
            .run("GEOSEARCH earth FROMLONLAT 0 0 BYRADIUS inf m COUNT 2 ANY")
            .lines()
            .count(),
        5
    );
}

/// Uses a polygon that fits in a 1 MiB request and whose edges all overlap.
#[test]
fn a_polygon_that_would_take_too_long_is_refused() {
    let mut bench = earth(20_000);
    let corners = 70_000;
    let mut request = words(&format!("GEOSEARCH earth BYPOLYGON {corners}"));
    for corner in 0..corners {
        request.extend(words(if corner % 2 == 0 { "-90 85" } else { "90 -85" }));
    }
    let reply = String::from_utf8(bench.request(&request)).expect("text");
    assert!(
        reply.starts_with("-ERR the polygon has too many edges"),
        "{reply}"
    );
}
