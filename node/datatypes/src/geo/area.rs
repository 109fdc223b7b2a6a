//! Search areas: containment tests and the geohash cells that cover an area.

use std::f64::consts::FRAC_PI_2;

use super::point::{BITS_MAX, Cell, DEGREE, Degrees, EARTH_RADIUS_M, GridRange, LATITUDES, Point};
use super::polygon::Polygon;

/// Half the width of the Web Mercator map, in metres.
const MAP_HALF_M: f64 = 20_037_726.37;

/// `(east, north)` offsets of the cells around the centre cell. Their order determines the order of unsorted results.
const NEIGHBOURS: [(i32, i32); 8] = [
    (0, 1),
    (0, -1),
    (1, 0),
    (-1, 0),
    (1, 1),
    (-1, 1),
    (1, -1),
    (-1, -1),
];

/// Relative and absolute margins added to [`ScoreBounds`] to allow for rounding errors.
const SLACK: f64 = 1.0 + 1e-9;
const SLACK_DEGREES: f64 = 1e-6;

/// An area on the earth.
#[derive(Debug)]
pub(super) struct Area {
    center: Point,
    shape: Shape,
    /// Metres per unit of the request's sizes and distances.
    pub(super) unit_m: f64,
    score_bounds: ScoreBounds,
}

/// The shape of an area, with sizes in the area's unit.
#[derive(Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Rectangle { width: f64, height: f64 },
    Polygon(Polygon),
}

/// The bounding box of an area. It may be out of range near a pole or for a very large area.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) longitudes: Degrees,
    pub(super) latitudes: Degrees,
}

/// A bounding box that is tested directly on scores. It rejects most candidates at a fraction of the cost of computing
/// a distance.
#[derive(Debug, Clone, Copy)]
struct ScoreBounds {
    columns: GridRange,
    rows: GridRange,
}

impl Area {
    pub(super) fn new(center: Point, shape: Shape, unit_m: f64) -> Area {
        let score_bounds = ScoreBounds::new(center, &shape, unit_m);
        Area {
            center,
            shape,
            unit_m,
            score_bounds,
        }
    }

    /// Creates an area centred on the polygon's centroid, with distances in metres.
    pub(super) fn from_polygon(polygon: Polygon) -> Area {
        Area::new(polygon.center(), Shape::Polygon(polygon), 1.0)
    }

    /// Returns the distance in metres from the centre to the point encoded by `score`, if that point is in the area.
    pub(super) fn distance_within(&mut self, score: f64) -> Option<f64> {
        if !self.score_bounds.rows.contains(score) || !self.score_bounds.columns.contains(score) {
            return None;
        }
        let point = Point::from_score(score);
        match &mut self.shape {
            Shape::Circle { radius } => {
                let distance = self.center.distance_to(point);
                (distance <= *radius * self.unit_m).then_some(distance)
            }
            Shape::Rectangle { width, height } => {
                let on_meridian = Point {
                    longitude: self.center.longitude,
                    latitude: point.latitude,
                };
                let is_within = point.distance_north(self.center) <= *height * self.unit_m / 2.0
                    && point.distance_to(on_meridian) <= *width * self.unit_m / 2.0;
                is_within.then(|| self.center.distance_to(point))
            }
            Shape::Polygon(polygon) => polygon
                .contains(point)
                .then(|| self.center.distance_to(point)),
        }
    }

    /// Returns whether the search exceeded its work limit, in which case results may be missing.
    pub(super) fn is_aborted(&self) -> bool {
        matches!(&self.shape, Shape::Polygon(polygon) if polygon.is_aborted())
    }

    /// Returns the distinct cells to search: the centre cell and the neighbours that the area may overlap.
    pub(super) fn cells(&self) -> Vec<Cell> {
        let bounds = self.bounds();
        // The centre of a polygon around a pole may be outside the valid latitudes.
        let center = Point {
            latitude: LATITUDES.clamp(self.center.latitude),
            ..self.center
        };
        let mut bits = grid_bits(self.radius_m(&bounds), self.center.latitude);
        let mut middle = Cell::containing(center, bits);
        if bits > 1 && bounds.exceeds_neighbours(middle) {
            bits -= 1;
            middle = Cell::containing(center, bits);
        }
        let (longitudes, latitudes) = (middle.longitudes(), middle.latitudes());
        let is_reached = |east: i32, north: i32| {
            let is_beyond = (north < 0 && latitudes.min < bounds.latitudes.min)
                || (north > 0 && latitudes.max > bounds.latitudes.max)
                || (east < 0 && longitudes.min < bounds.longitudes.min)
                || (east > 0 && longitudes.max > bounds.longitudes.max);
            bits == 1 || !is_beyond
        };
        let mut cells = Vec::with_capacity(1 + NEIGHBOURS.len());
        cells.push(middle);
        for (east, north) in NEIGHBOURS {
            let cell = middle.neighbour(east, north);
            // In the coarsest grid, opposite neighbours are the same cell.
            let is_same = cells.len() > 1 && cells.last() == Some(&cell);
            if is_reached(east, north) && !is_same {
                cells.push(cell);
            }
        }
        cells
    }

    fn bounds(&self) -> Bounds {
        let (half_width, half_height) = match &self.shape {
            Shape::Circle { radius } => (self.unit_m * radius, self.unit_m * radius),
            Shape::Rectangle { width, height } => {
                (self.unit_m * width / 2.0, self.unit_m * height / 2.0)
            }
            Shape::Polygon(polygon) => return polygon.bounds(),
        };
        let Point {
            longitude,
            latitude,
        } = self.center;
        let north = half_height / EARTH_RADIUS_M / DEGREE;
        // Meridians are closest together at the edge nearer the pole.
        let narrow = match latitude < 0.0 {
            true => latitude - north,
            false => latitude + north,
        };
        let east = half_width / EARTH_RADIUS_M / (narrow * DEGREE).cos() / DEGREE;
        Bounds {
            longitudes: Degrees {
                min: longitude - east,
                max: longitude + east,
            },
            latitudes: Degrees {
                min: latitude - north,
                max: latitude + north,
            },
        }
    }

    /// Returns the area's maximum extent from its centre.
    fn radius_m(&self, bounds: &Bounds) -> f64 {
        match &self.shape {
            Shape::Circle { radius } => radius * self.unit_m,
            Shape::Rectangle { width, height } => {
                let (east, north) = (width / 2.0, height / 2.0);
                (east * east + north * north).sqrt() * self.unit_m
            }
            Shape::Polygon(_) => {
                let corners = bounds.corners().into_iter();
                corners
                    .map(|corner| self.center.distance_to(corner))
                    .fold(0.0, f64::max)
            }
        }
    }
}

impl Bounds {
    fn corners(&self) -> [Point; 4] {
        let (west, east) = (self.longitudes.min, self.longitudes.max);
        let (south, north) = (self.latitudes.min, self.latitudes.max);
        [(west, south), (west, north), (east, south), (east, north)].map(|(longitude, latitude)| {
            Point {
                longitude,
                latitude,
            }
        })
    }

    /// Returns whether the bounds extend beyond the neighbours of `cell`.
    fn exceeds_neighbours(&self, cell: Cell) -> bool {
        cell.neighbour(0, 1).latitudes().max < self.latitudes.max
            || cell.neighbour(0, -1).latitudes().min > self.latitudes.min
            || cell.neighbour(1, 0).longitudes().max < self.longitudes.max
            || cell.neighbour(-1, 0).longitudes().min > self.longitudes.min
    }
}

impl ScoreBounds {
    const UNBOUNDED: f64 = f64::INFINITY;

    fn new(center: Point, shape: &Shape, unit_m: f64) -> ScoreBounds {
        let angle = |size: f64| size * unit_m / EARTH_RADIUS_M;
        let latitude = center.latitude.abs() * DEGREE;
        let (east, north) = match shape {
            // The tangent meridian forms a right spherical triangle with the centre and the pole.
            Shape::Circle { radius } => {
                let angle = angle(*radius);
                let east = match angle + latitude < FRAC_PI_2 {
                    true => arcsine(angle.sin() / latitude.cos()),
                    false => Self::UNBOUNDED,
                };
                (east, angle)
            }
            // The width spans the most longitude on the shortest valid parallel in the rectangle.
            Shape::Rectangle { width, height } => {
                let (quarter, north) = (angle(*width) / 4.0, angle(*height) / 2.0);
                let narrowest = (latitude + north).min(LATITUDES.max * DEGREE);
                let east = match quarter < FRAC_PI_2 {
                    true => 2.0 * arcsine(quarter.sin() / narrowest.cos()),
                    false => Self::UNBOUNDED,
                };
                (east, north)
            }
            Shape::Polygon(_) => (Self::UNBOUNDED, Self::UNBOUNDED),
        };
        let around = |at: f64, angle: f64| {
            let degrees = angle / DEGREE * SLACK + SLACK_DEGREES;
            Degrees {
                min: at - degrees,
                max: at + degrees,
            }
        };
        ScoreBounds {
            columns: GridRange::columns(around(center.longitude, east)),
            rows: GridRange::rows(around(center.latitude, north)),
        }
    }
}

/// Returns the arcsine plus a small margin, or infinity if it is undefined.
fn arcsine(sine: f64) -> f64 {
    let sine = sine * SLACK;
    match sine < 1.0 {
        true => sine.asin(),
        false => f64::INFINITY,
    }
}

/// Estimates the precision of the finest grid in which a cell and its neighbours cover the radius. Uses a coarser grid
/// near the poles, where cells are narrow.
fn grid_bits(mut radius_m: f64, latitude: f64) -> u32 {
    if radius_m == 0.0 {
        return BITS_MAX;
    }
    let mut doublings = 0_u32;
    while radius_m < MAP_HALF_M {
        radius_m *= 2.0;
        doublings += 1;
    }
    let coarser = 1 + u32::from(latitude.abs() > 66.0) + u32::from(latitude.abs() > 80.0);
    doublings.saturating_sub(coarser).clamp(1, BITS_MAX)
}
