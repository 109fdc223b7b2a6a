//! Point-in-polygon tests by ray casting.
//!
//! A point is inside if an eastward ray from it crosses an odd number of edges. Edges are indexed by latitude band, so
//! each test examines only some of them.

use super::area::Bounds;
use super::point::{DEGREE, Degrees, Point};

/// Determines the initial number of bands.
const VERTICES_PER_BAND: usize = 8;
/// An edge is listed in every band it touches. The band count is halved until the average per edge is at most this.
const BANDS_PER_EDGE: usize = 4;

/// Work limits for polygons whose edges span most latitudes, where bands do not help. Each point may test
/// `EDGES_PER_POINT` edges; beyond that, a search may test `EDGES_MAX` in total, which takes under a second.
const EDGES_PER_POINT: usize = 64;
const EDGES_MAX: usize = 1 << 26;

/// Upper bound, in degrees, on the rounding error when intersecting an edge with a parallel.
const ROUNDING: f64 = 1e-9;

/// A polygon that may intersect itself. Coordinates are planar: no edge crosses the antimeridian.
#[derive(Debug)]
pub(super) struct Polygon {
    vertices: Vec<Point>,
    bounds: Bounds,
    /// The edges that touch each band, from south to north. An edge is identified by the index of its end vertex.
    bands: Vec<Vec<usize>>,
    /// Edge tests performed beyond the per-point allowance.
    edge_tests: usize,
}

impl Polygon {
    /// Creates a polygon. `vertices` must not be empty.
    pub(super) fn new(vertices: Vec<Point>) -> Polygon {
        let bounds = Bounds {
            longitudes: range(vertices.iter().map(|vertex| vertex.longitude)),
            latitudes: range(vertices.iter().map(|vertex| vertex.latitude)),
        };
        let mut polygon = Polygon {
            bands: vec![Vec::new(); 1 + vertices.len() / VERTICES_PER_BAND],
            vertices,
            bounds,
            edge_tests: 0,
        };
        polygon.index_edges();
        polygon
    }

    fn index_edges(&mut self) {
        let touched = |polygon: &Polygon, edge: usize| {
            let (a, b) = polygon.edge(edge);
            let (a, b) = (polygon.band(a.latitude), polygon.band(b.latitude));
            a.min(b)..a.max(b) + 1
        };
        let edges = 0..self.vertices.len();
        while edges
            .clone()
            .map(|edge| touched(self, edge).len())
            .sum::<usize>()
            > BANDS_PER_EDGE * edges.len()
        {
            self.bands.truncate(self.bands.len() / 2);
        }
        for edge in edges {
            for band in touched(self, edge) {
                self.bands[band].push(edge);
            }
        }
    }

    pub(super) fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// Returns the 3D centroid of the vertices, projected onto the surface.
    pub(super) fn center(&self) -> Point {
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
        for vertex in &self.vertices {
            let (longitude, latitude) = (vertex.longitude * DEGREE, vertex.latitude * DEGREE);
            x += latitude.cos() * longitude.cos();
            y += latitude.cos() * longitude.sin();
            z += latitude.sin();
        }
        Point {
            longitude: f64::atan2(y, x) / DEGREE,
            latitude: f64::atan2(z, (x * x + y * y).sqrt()) / DEGREE,
        }
    }

    /// Returns whether `point` is inside. Always `false` once the search is aborted.
    pub(super) fn contains(&mut self, point: Point) -> bool {
        let Degrees { min, max } = self.bounds.longitudes;
        let is_outside = point.longitude < min - ROUNDING || point.longitude > max + ROUNDING;
        if is_outside || !self.bounds.latitudes.contains(point.latitude) || self.is_aborted() {
            return false;
        }
        let edges = &self.bands[self.band(point.latitude)];
        let crossed = edges.iter().filter(|edge| self.is_crossed(**edge, point));
        let is_inside = crossed.count() % 2 == 1;
        self.edge_tests += edges.len().saturating_sub(EDGES_PER_POINT);
        is_inside
    }

    /// Returns whether the limit on edge tests was exceeded.
    pub(super) fn is_aborted(&self) -> bool {
        self.edge_tests > EDGES_MAX
    }

    /// Returns whether an eastward ray from `point` crosses the edge.
    fn is_crossed(&self, edge: usize, point: Point) -> bool {
        let (a, b) = self.edge(edge);
        (a.latitude > point.latitude) != (b.latitude > point.latitude)
            && point.longitude
                < (b.longitude - a.longitude) * (point.latitude - a.latitude)
                    / (b.latitude - a.latitude)
                    + a.longitude
    }

    /// Returns the end and start vertices of an edge.
    fn edge(&self, edge: usize) -> (Point, Point) {
        let before = edge.checked_sub(1).unwrap_or(self.vertices.len() - 1);
        (self.vertices[edge], self.vertices[before])
    }

    /// Returns the band of a latitude within the bounds. The mapping is monotonic despite rounding.
    fn band(&self, latitude: f64) -> usize {
        let Degrees { min, max } = self.bounds.latitudes;
        let fraction = (latitude - min) / (max - min);
        let band = (fraction * self.bands.len() as f64) as usize;
        band.min(self.bands.len() - 1)
    }
}

fn range(all: impl Iterator<Item = f64> + Clone) -> Degrees {
    Degrees {
        min: all.clone().fold(f64::INFINITY, f64::min),
        max: all.fold(f64::NEG_INFINITY, f64::max),
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    fn point_at(longitude: f64, latitude: f64) -> Point {
        Point {
            longitude,
            latitude,
        }
    }

    fn random_degrees(rng: &mut Rng) -> f64 {
        rng.below(1_000) as f64 / 10.0 - 50.0
    }

    #[test]
    fn bands_match_brute_force() {
        for seed in 0..40 {
            let mut rng = Rng::new(seed);
            let vertices = 3 + rng.below(300);
            let vertices =
                (0..vertices).map(|_| point_at(random_degrees(&mut rng), random_degrees(&mut rng)));
            let mut polygon = Polygon::new(vertices.collect());
            for _ in 0..500 {
                let point = point_at(random_degrees(&mut rng), random_degrees(&mut rng));
                let edges = 0..polygon.vertices.len();
                let crossed = edges
                    .filter(|edge| polygon.is_crossed(*edge, point))
                    .count();
                assert_eq!(polygon.contains(point), crossed % 2 == 1, "seed {seed}");
            }
        }
    }

    /// Even with thousands of vertices, a circle has few edges per band.
    #[test]
    fn bands_skip_most_edges() {
        let vertex = |n: i32| {
            let (sine, cosine) = (f64::from(n) / 1_000.0).sin_cos();
            point_at(cosine * 40.0, sine * 40.0)
        };
        let mut polygon = Polygon::new((0..6_283).map(vertex).collect());
        assert!(polygon.contains(point_at(39.0, 1.0)) && !polygon.contains(point_at(39.0, 20.0)));
        let longest = polygon.bands.iter().map(Vec::len).max();
        assert!(longest < Some(600), "{longest:?}");
        assert_eq!(polygon.bands.len(), 786);
    }

    #[test]
    fn degenerate_polygons_are_empty() {
        let mut line = Polygon::new(vec![
            point_at(1.0, 5.0),
            point_at(2.0, 5.0),
            point_at(9.0, 5.0),
        ]);
        assert!(!line.contains(point_at(3.0, 5.0)) && !line.contains(point_at(3.0, 4.0)));
        let mut point = Polygon::new(vec![point_at(1.0, 1.0); 100]);
        assert!(!point.contains(point_at(1.0, 1.0)));
    }

    #[test]
    fn expensive_search_is_aborted() {
        let vertex = |n: usize| {
            point_at(
                n as f64 / 1_000.0,
                if n.is_multiple_of(2) { -50.0 } else { 50.0 },
            )
        };
        let mut polygon = Polygon::new((0..100_000).map(vertex).collect());
        let mut queries = 0;
        while !polygon.is_aborted() {
            polygon.contains(point_at(50.0, f64::from(queries) / 1_000.0));
            queries += 1;
        }
        assert!((600..700).contains(&queries), "{queries}");
        assert!(!polygon.contains(point_at(50.0, 0.0)));
    }
}
