//! Tests of behaviour that recorded requests and replies cannot show: propagation, work limits and the bounding-box
//! filter.
//!
//! Side effects are written as `number of changes | keyspace events | commands propagated instead of the request`.

use std::time::{Duration, Instant};

use almandine_engine::commands::testing::Fixture;
use almandine_storage::Rng;

use super::area::{Area, Shape};
use super::point::Point;

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ')
        .map(|word| word.as_bytes().to_vec())
        .collect()
}

fn random_point(rng: &mut Rng) -> Point {
    Point {
        longitude: rng.below(3_600_001) as f64 / 1e4 - 180.0,
        latitude: rng.below(1_700_001) as f64 / 1e4 - 85.0,
    }
}

/// Builds a fixture with `members` random points.
fn populated_fixture(members: usize) -> Fixture {
    let (mut fixture, mut rng) = (Fixture::new(), Rng::new(9));
    for chunk in (0..members).step_by(1_000) {
        let mut request = words("GEOADD earth");
        for member in chunk..members.min(chunk + 1_000) {
            let point = random_point(&mut rng);
            request.extend(words(&format!(
                "{} {} m{member}",
                point.longitude, point.latitude
            )));
        }
        assert!(fixture.request(&request).starts_with(b":"));
    }
    fixture
}

#[test]
fn geoadd_propagates_as_zadd() {
    let mut fixture = Fixture::new();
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
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}

/// The bounding-box filter must not reject a point that the distance check accepts.
#[test]
fn bounding_box_has_no_false_negatives() {
    let mut rng = Rng::new(3);
    let mut found = 0;
    for _ in 0..20_000 {
        let center = random_point(&mut rng);
        let size = 10_f64.powi(rng.below(9) as i32) * (1 + rng.below(99)) as f64 / 10.0;
        // Use points on the boundary, where rounding matters.
        let (north, east) = (
            rng.below(2_001) as f64 / 1e3 - 1.0,
            rng.below(2_001) as f64 / 1e3 - 1.0,
        );
        let degrees = size / 111_226.0;
        let latitude = (center.latitude + north * degrees).clamp(-85.0, 85.0);
        let longitude = center.longitude + east * degrees / latitude.to_radians().cos();
        let point = Point {
            longitude: (longitude + 540.0).rem_euclid(360.0) - 180.0,
            latitude,
        };
        let score = point.score() as f64;
        let point = Point::from_score(score);
        let distance = center.distance_to(point);
        let circle = Shape::Circle { radius: distance };
        let within = Area::new(center, circle, 1.0).distance_within(score);
        assert_eq!(within, Some(distance), "{center:?} {point:?}");
        let on_meridian = Point {
            longitude: center.longitude,
            latitude: point.latitude,
        };
        let rectangle = Shape::Rectangle {
            width: 2.0 * point.distance_to(on_meridian),
            height: 2.0 * point.distance_north(center),
        };
        let within = Area::new(center, rectangle, 1.0).distance_within(score);
        found += usize::from(within.is_some());
    }
    assert_eq!(found, 20_000);
}

#[test]
fn extreme_sizes_finish_quickly() {
    let mut fixture = populated_fixture(1_000);
    let start = Instant::now();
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
            for point in ["0 0", "180 85.05112878", "-180 -85.05112878", "13.3 38.1"] {
                let from = format!("GEOSEARCH earth FROMLONLAT {point}");
                for by in [
                    format!("BYRADIUS {size} {unit}"),
                    format!("BYBOX {size} 1 {unit}"),
                ] {
                    for count in ["", " COUNT 1", " COUNT 9223372036854775807 ANY DESC"] {
                        let reply = fixture.run(&format!("{from} {by}{count}"));
                        assert!(reply.starts_with('*'), "{reply}");
                    }
                }
            }
        }
    }
    assert!(start.elapsed() < Duration::from_secs(60));
    assert_eq!(
        fixture
            .run("GEOSEARCH earth FROMLONLAT 0 0 BYRADIUS inf m COUNT 2 ANY")
            .lines()
            .count(),
        5
    );
}

/// Uses a polygon that fits in a 1 MiB request and whose edges all overlap.
#[test]
fn rejects_expensive_polygon() {
    let mut fixture = populated_fixture(20_000);
    let corners = 70_000;
    let mut request = words(&format!("GEOSEARCH earth BYPOLYGON {corners}"));
    for corner in 0..corners {
        request.extend(words(if corner % 2 == 0 { "-90 85" } else { "90 -85" }));
    }
    let reply = String::from_utf8(fixture.request(&request)).expect("reply should be UTF-8");
    assert!(
        reply.starts_with("-ERR the polygon has too many edges"),
        "{reply}"
    );
}
