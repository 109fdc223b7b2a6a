//! The points and polygons of GEOSHAPE fields.
//!
//! A spherical polygon becomes a flat one whose edges follow great circles in short segments. Its longitudes continue
//! beyond 180 degrees where it crosses the antimeridian.

use std::ops::RangeInclusive;

use geo::{
    BoundingRect, Contains, Coord, CoordsIter, Geometry, Haversine, InterpolatePoint, Intersects,
    LineString, MapCoordsInPlace, Polygon, Rect, Relate, Translate, Validation,
};
use wkt::TryFromWkt;

use crate::error::{Result, ensure, error};

pub(crate) const SYSTEMS: [(&str, System); 2] =
    [("FLAT", System::Flat), ("SPHERICAL", System::Spherical)];
pub(crate) const RELATIONS: [(&str, Relation); 4] = [
    ("WITHIN", Relation::Within),
    ("CONTAINS", Relation::Contains),
    ("INTERSECTS", Relation::Intersects),
    ("DISJOINT", Relation::Disjoint),
];
/// Checking and comparing shapes cannot pause.
const POINTS_MAX: usize = 10_000;
const RINGS_MAX: usize = 128;
const BYTES_MAX: usize = 512 << 10;
/// The edges that a horizontal or vertical line may cross. The work grows with the square of this number.
const DEPTH_MAX: i32 = 128;
/// Products of coordinates must neither overflow nor underflow. A smaller one counts as 0.
const COORDINATE_MIN: f64 = 1e-50;
const COORDINATE_MAX: f64 = 1e100;
/// The longitude that a segment spans, unless its edge would get too many.
const SEGMENT_DEGREES: f64 = 0.1;
const SEGMENTS_MAX: usize = 64;
const TURN: f64 = 360.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum System {
    Flat,
    Spherical,
}

/// How the shape of a document relates to that of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    Within,
    Contains,
    Intersects,
    Disjoint,
}

#[derive(Debug)]
pub(crate) struct Shape {
    geometry: Geometry,
    bounds: Rect,
}

/// A condition on the shape of a document.
#[derive(Debug)]
pub(crate) struct Region {
    pub(crate) relation: Relation,
    /// On a sphere, the shape is repeated one turn to each side.
    copies: Vec<Shape>,
}

impl Shape {
    /// Parses well-known text (WKT).
    pub(crate) fn parse(text: &[u8], system: System) -> Result<Shape> {
        ensure!(
            text.len() <= BYTES_MAX,
            "a shape is limited to {BYTES_MAX} bytes"
        );
        let text = String::from_utf8_lossy(text.trim_ascii()).to_ascii_uppercase();
        // This also keeps nested collections from the recursive parser.
        ensure!(
            text.starts_with("POINT") || text.starts_with("POLYGON"),
            "unknown geometry type"
        );
        let mut geometry =
            Geometry::<f64>::try_from_wkt_str(&text).map_err(|_| error!("invalid WKT"))?;
        let points = geometry.coords_count();
        ensure!(
            points <= POINTS_MAX,
            "a shape is limited to {POINTS_MAX} points"
        );
        let (x_max, y_max) = match system {
            System::Flat => (COORDINATE_MAX, COORDINATE_MAX),
            System::Spherical => (180.0, 90.0),
        };
        ensure!(
            geometry
                .coords_iter()
                .all(|point| point.x.abs() <= x_max && point.y.abs() <= y_max),
            "a coordinate is out of range"
        );
        let flushed = |number: f64| {
            if number.abs() < COORDINATE_MIN {
                0.0
            } else {
                number
            }
        };
        geometry.map_coords_in_place(|point| Coord {
            x: flushed(point.x),
            y: flushed(point.y),
        });
        if let Geometry::Polygon(polygon) = &mut geometry {
            ensure!(
                polygon.interiors().len() < RINGS_MAX,
                "a polygon is limited to {RINGS_MAX} rings"
            );
            ensure!(
                rings(polygon).all(|ring| ring.0.len() > 3),
                "a ring has too few points"
            );
            if system == System::Spherical {
                *polygon = flatten(polygon, SEGMENTS_MAX.min(POINTS_MAX / points));
            }
            ensure!(
                depth(polygon, |point| point.x).max(depth(polygon, |point| point.y)) <= DEPTH_MAX,
                "a polygon is limited to {DEPTH_MAX} edges side by side"
            );
            ensure!(polygon.is_valid(), "invalid geometry");
        }
        let bounds = geometry
            .bounding_rect()
            .ok_or_else(|| error!("the shape is empty"))?;
        Ok(Shape { geometry, bounds })
    }

    /// Returns the bottom, top, left and right edges, and then the length and the coordinates of each ring.
    pub(crate) fn encode(&self) -> Vec<f64> {
        let (min, max) = (self.bounds.min(), self.bounds.max());
        let mut numbers = vec![min.y, max.y, min.x, max.x];
        if let Geometry::Polygon(polygon) = &self.geometry {
            for ring in rings(polygon) {
                numbers.push(ring.0.len() as f64);
                numbers.extend(ring.coords().flat_map(|point| [point.x, point.y]));
            }
        }
        numbers
    }

    fn decode(bounds: Rect, mut numbers: impl Iterator<Item = f64>) -> Shape {
        let mut rings = std::iter::from_fn(|| {
            (0..numbers.next()? as usize)
                .map(|_| numbers.next().zip(numbers.next()))
                .collect::<Option<LineString>>()
        });
        let geometry = match rings.next() {
            Some(exterior) => Polygon::new(exterior, rings.collect()).into(),
            None => Geometry::Point(bounds.min().into()),
        };
        Shape { geometry, bounds }
    }

    fn contains(&self, other: &Shape) -> bool {
        self.bounds.intersects(&other.bounds.min())
            && self.bounds.intersects(&other.bounds.max())
            && match &other.geometry {
                Geometry::Point(point) => self.geometry.contains(point),
                polygon => self.geometry.relate(polygon).is_contains(),
            }
    }

    fn intersects(&self, other: &Shape) -> bool {
        match (&self.geometry, &other.geometry) {
            (Geometry::Point(point), shape) | (shape, Geometry::Point(point)) => {
                shape.intersects(point)
            }
            // Unlike `intersects`, this does not compare all pairs of edges.
            (one, other) => one.relate(other).is_intersects(),
        }
    }
}

fn rings(polygon: &Polygon) -> impl Iterator<Item = &LineString> {
    [polygon.exterior()].into_iter().chain(polygon.interiors())
}

/// Returns the greatest number of edges that span one position on an axis.
fn depth(polygon: &Polygon, axis: fn(Coord) -> f64) -> i32 {
    let ends = rings(polygon).flat_map(LineString::lines).flat_map(|edge| {
        let [start, end] = [edge.start, edge.end].map(axis);
        [(start.min(end), 1), (start.max(end), -1)]
    });
    let mut ends = Vec::from_iter(ends);
    ends.sort_unstable_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(&other.1)));
    let mut open = 0;
    ends.iter().fold(0, |deepest, (_, change)| {
        open += change;
        deepest.max(open)
    })
}

/// Moves a point by whole turns, as close to a longitude as possible.
fn near(point: Coord, longitude: f64) -> Coord {
    Coord {
        x: point.x + TURN * ((longitude - point.x) / TURN).round_ties_even(),
        ..point
    }
}

fn flatten(polygon: &Polygon, segments_max: usize) -> Polygon {
    let exterior = flatten_ring(polygon.exterior(), 0.0, segments_max);
    let middle = exterior
        .bounding_rect()
        .map_or(0.0, |bounds| bounds.center().x);
    let holes = polygon
        .interiors()
        .iter()
        .map(|ring| flatten_ring(ring, middle, segments_max));
    Polygon::new(exterior, holes.collect())
}

fn flatten_ring(ring: &LineString, longitude: f64, segments_max: usize) -> LineString {
    let first = near(ring[0], longitude);
    let mut last = first;
    let mut points = vec![first];
    for edge in ring.lines() {
        let end = near(edge.end, last.x);
        // Neighbours must get the same points for a shared edge, whatever its direction.
        let (west, east) = if last.x < end.x {
            (last, end)
        } else {
            (end, last)
        };
        let segments = segments_max.min(((east.x - west.x) / SEGMENT_DEGREES).ceil() as usize);
        for step in 1..segments {
            let ratio = if last == west { step } else { segments - step } as f64 / segments as f64;
            let point = Haversine.point_at_ratio_between(west.into(), east.into(), ratio);
            points.push(near(point.0, west.x.midpoint(east.x)));
        }
        points.push(end);
        last = end;
    }
    // A ring around the axis encloses the nearer pole.
    if last != first {
        let y = 90_f64.copysign(points.iter().map(|point| point.y).sum());
        points.extend([Coord { y, ..last }, Coord { y, ..first }]);
    }
    LineString(points)
}

impl Region {
    pub(crate) fn new(relation: Relation, text: &[u8], system: System) -> Result<Region> {
        let shape = Shape::parse(text, system)
            .map_err(|error| error!("Error querying geoshape index: {error}"))?;
        let shifts: &[f64] = match system {
            System::Flat => &[0.0],
            System::Spherical => &[0.0, -TURN, TURN],
        };
        let copies = shifts.iter().map(|&shift| Shape {
            geometry: shape.geometry.translate(shift, 0.0),
            bounds: shape.bounds.translate(shift, 0.0),
        });
        Ok(Region {
            relation,
            copies: copies.collect(),
        })
    }

    /// Returns the size of the coordinates.
    pub(crate) fn bytes(&self) -> usize {
        self.copies[0].geometry.coords_count() * size_of::<Coord>()
    }

    /// Returns the range in which the bottom edge of a match lies, if no shape is taller than `tallest`.
    pub(crate) fn bottoms(&self, tallest: f64) -> RangeInclusive<f64> {
        let bottom = self.copies[0].bounds.min().y;
        let top = self.copies[0].bounds.max().y;
        match self.relation {
            Relation::Within => bottom..=top,
            Relation::Contains | Relation::Intersects => {
                (bottom - tallest.next_up()).next_down()..=top
            }
            Relation::Disjoint => f64::MIN..=f64::MAX,
        }
    }

    /// Tests the result of [`Shape::encode`].
    pub(crate) fn matches(&self, mut numbers: impl Iterator<Item = f64>) -> bool {
        let [Some(bottom), Some(top), Some(left), Some(right)] = [(); 4].map(|()| numbers.next())
        else {
            return false;
        };
        let bounds = Rect::new((left, bottom), (right, top));
        let mut close = self
            .copies
            .iter()
            .filter(|copy| copy.bounds.intersects(&bounds))
            .peekable();
        if close.peek().is_none() {
            return self.relation == Relation::Disjoint;
        }
        let shape = Shape::decode(bounds, numbers);
        match self.relation {
            Relation::Within => close.any(|copy| copy.contains(&shape)),
            Relation::Contains => close.any(|copy| shape.contains(copy)),
            Relation::Intersects => close.any(|copy| shape.intersects(copy)),
            Relation::Disjoint => !close.any(|copy| shape.intersects(copy)),
        }
    }
}
