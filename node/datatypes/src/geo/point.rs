//! Geohash encoding of points and grid cells.
//!
//! A grid divides the earth into `2^bits` columns and as many rows. A cell's number interleaves the bits of its column
//! and row, so all points in a coarse cell have scores in one contiguous range. A score is a cell number in the finest
//! grid.

use std::f64::consts::PI;
use std::ops::Range;

/// Bits per coordinate in a score.
pub(super) const BITS_MAX: u32 = 26;

/// Radius of the earth, modelled as a sphere.
pub(super) const EARTH_RADIUS_M: f64 = 6_372_797.560_856;

/// One degree in radians.
pub(super) const DEGREE: f64 = PI / 180.0;

/// Valid coordinate ranges. The latitude limits are those of Web Mercator.
pub(super) const LONGITUDES: Degrees = Degrees {
    min: -180.0,
    max: 180.0,
};
pub(super) const LATITUDES: Degrees = Degrees {
    min: -85.051_128_78,
    max: 85.051_128_78,
};

/// The latitude range of standard geohash strings.
const POLE_TO_POLE: Degrees = Degrees {
    min: -90.0,
    max: 90.0,
};
const GEOHASH_LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
const GEOHASH_LENGTH: usize = 11;

/// A position in degrees.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// An inclusive range of degrees.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Degrees {
    pub(super) min: f64,
    pub(super) max: f64,
}

/// A cell of a grid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cell {
    /// Counted from the west.
    column: u32,
    /// Counted from the south.
    row: u32,
    /// Grid precision per coordinate; at most [`BITS_MAX`].
    bits: u32,
}

/// A range of rows or columns of the finest grid, in interleaved form, which preserves order. `first` exceeds `last` if
/// the range wraps around the antimeridian.
#[derive(Debug, Clone, Copy)]
pub(super) struct GridRange {
    mask: u64,
    first: u64,
    last: u64,
}

/// Mask of the row bits in a score. The remaining bits hold the column.
const ROW_BITS: u64 = 0x5555_5555_5555_5555;

impl Point {
    /// Decodes a score to the centre of its cell. Accepts any score, including those that GEOADD cannot produce.
    pub(super) fn from_score(score: f64) -> Point {
        let number = score_bits(score);
        let cell = Cell {
            column: deinterleave(number >> 1),
            row: deinterleave(number),
            bits: BITS_MAX,
        };
        Point {
            longitude: LONGITUDES.clamp(cell.longitudes().middle()),
            latitude: LATITUDES.clamp(cell.latitudes().middle()),
        }
    }

    /// Encodes the point as a score. Returns an integer because, on the eastern and northern edges, the value exceeds
    /// the precision of a double.
    pub(super) fn score(self) -> u64 {
        Cell::containing(self, BITS_MAX).number()
    }

    /// Encodes the point as a standard base-32 geohash, whose latitudes run from pole to pole.
    pub(super) fn geohash(self) -> [u8; GEOHASH_LENGTH] {
        let number = Cell::within(POLE_TO_POLE, self, BITS_MAX).number();
        // There are too few bits for the last character, so it stays `0`.
        let mut text = [GEOHASH_LETTERS[0]; GEOHASH_LENGTH];
        let letters = text[..GEOHASH_LENGTH - 1].iter_mut().rev();
        for (nth, letter) in letters.enumerate() {
            *letter = GEOHASH_LETTERS[(number >> (2 + 5 * nth)) as usize % 32];
        }
        text
    }

    /// Returns the great-circle (haversine) distance to `other` in metres.
    pub(super) fn distance_to(self, other: Point) -> f64 {
        let half_east = ((other.longitude * DEGREE - self.longitude * DEGREE) / 2.0).sin();
        if half_east == 0.0 {
            return self.distance_north(other);
        }
        let (from_latitude, to_latitude) = (self.latitude * DEGREE, other.latitude * DEGREE);
        let half_north = ((to_latitude - from_latitude) / 2.0).sin();
        let square = half_north * half_north
            + from_latitude.cos() * to_latitude.cos() * half_east * half_east;
        // Clamp, because rounding could exceed the domain of `asin`.
        2.0 * EARTH_RADIUS_M * square.sqrt().min(1.0).asin()
    }

    /// Returns the north-south distance to `other` in metres.
    pub(super) fn distance_north(self, other: Point) -> f64 {
        EARTH_RADIUS_M * (other.latitude * DEGREE - self.latitude * DEGREE).abs()
    }
}

impl Degrees {
    pub(super) fn contains(self, at: f64) -> bool {
        (self.min..=self.max).contains(&at)
    }

    pub(super) fn clamp(self, at: f64) -> f64 {
        at.clamp(self.min, self.max)
    }

    fn middle(self) -> f64 {
        (self.min + self.max) / 2.0
    }

    /// Returns the index of the grid interval that contains `at`.
    fn position(self, at: f64, bits: u32) -> u32 {
        let fraction = (at - self.min) / (self.max - self.min);
        (fraction * f64::from(1_u32 << bits)) as u32
    }

    /// Returns the degrees covered by grid interval `at`.
    fn interval(self, at: u32, bits: u32) -> Degrees {
        let edge =
            |at: u32| self.min + f64::from(at) / f64::from(1_u32 << bits) * (self.max - self.min);
        // An arbitrary score can decode to `u32::MAX`.
        Degrees {
            min: edge(at),
            max: edge(at.wrapping_add(1)),
        }
    }
}

impl Cell {
    /// Returns the cell that contains `point` at the given precision.
    pub(super) fn containing(point: Point, bits: u32) -> Cell {
        Cell::within(LATITUDES, point, bits)
    }

    fn within(latitudes: Degrees, point: Point, bits: u32) -> Cell {
        Cell {
            column: LONGITUDES.position(point.longitude, bits),
            row: latitudes.position(point.latitude, bits),
            bits,
        }
    }

    /// Returns the cell at the given offset, wrapping around the edges of the map.
    pub(super) fn neighbour(self, east: i32, north: i32) -> Cell {
        // Do not wrap an unchanged coordinate. A point exactly on the eastern or northern edge has index `2^bits`,
        // which would become 0.
        let moved = |at: u32, by: i32| match by {
            0 => at,
            _ => at.wrapping_add_signed(by) % (1 << self.bits),
        };
        Cell {
            column: moved(self.column, east),
            row: moved(self.row, north),
            bits: self.bits,
        }
    }

    pub(super) fn longitudes(self) -> Degrees {
        LONGITUDES.interval(self.column, self.bits)
    }

    pub(super) fn latitudes(self) -> Degrees {
        LATITUDES.interval(self.row, self.bits)
    }

    /// Returns the range of scores in the cell.
    pub(super) fn scores(self) -> Range<f64> {
        let shift = 2 * (BITS_MAX - self.bits);
        let number = self.number();
        (number << shift) as f64..((number + 1) << shift) as f64
    }

    fn number(self) -> u64 {
        interleave(self.row) | (interleave(self.column) << 1)
    }
}

/// Truncates a score to 64 bits. Negative scores use two's complement; scores that are too large become 0.
fn score_bits(score: f64) -> u64 {
    const TOO_LARGE: f64 = 18_446_744_073_709_551_616.0;
    if score < 0.0 {
        score as i64 as u64
    } else if score < TOO_LARGE {
        score as u64
    } else {
        0
    }
}

impl GridRange {
    /// Returns the rows that cover a range of latitudes.
    pub(super) fn rows(latitudes: Degrees) -> GridRange {
        let row = |at: f64| interleave(LATITUDES.position(LATITUDES.clamp(at), BITS_MAX));
        GridRange {
            mask: ROW_BITS,
            first: row(latitudes.min),
            // An arbitrary score can decode to a row beyond the last one.
            last: match latitudes.max < LATITUDES.max {
                true => row(latitudes.max),
                false => u64::MAX,
            },
        }
    }

    /// Returns the columns that cover a range of longitudes, which may cross the antimeridian.
    pub(super) fn columns(longitudes: Degrees) -> GridRange {
        let column = |at: f64| {
            let around = (at - LONGITUDES.min).rem_euclid(360.0) + LONGITUDES.min;
            interleave(LONGITUDES.position(around, BITS_MAX)) << 1
        };
        let (first, last) = match longitudes.max - longitudes.min < 359.0 {
            true => (column(longitudes.min), column(longitudes.max)),
            false => (0, u64::MAX),
        };
        GridRange {
            mask: !ROW_BITS,
            first,
            last,
        }
    }

    /// Returns whether the score's row or column is in the range.
    pub(super) fn contains(self, score: f64) -> bool {
        let bits = score_bits(score) & self.mask;
        if self.first <= self.last {
            (self.first..=self.last).contains(&bits)
        } else {
            self.first <= bits || bits <= self.last
        }
    }
}

/// The shift and mask for each step of [`interleave`].
const INTERLEAVE_STEPS: [(u32, u64); 5] = [
    (16, 0x0000_ffff_0000_ffff),
    (8, 0x00ff_00ff_00ff_00ff),
    (4, 0x0f0f_0f0f_0f0f_0f0f),
    (2, 0x3333_3333_3333_3333),
    (1, 0x5555_5555_5555_5555),
];

/// Moves bit `n` to bit `2n`, leaving zeros in between.
fn interleave(number: u32) -> u64 {
    let step = |bits: u64, (shift, mask): &(u32, u64)| (bits | (bits << shift)) & mask;
    INTERLEAVE_STEPS.iter().fold(u64::from(number), step)
}

/// The shift and mask for each step of [`deinterleave`].
const DEINTERLEAVE_STEPS: [(u32, u64); 5] = [
    (1, 0x3333_3333_3333_3333),
    (2, 0x0f0f_0f0f_0f0f_0f0f),
    (4, 0x00ff_00ff_00ff_00ff),
    (8, 0x0000_ffff_0000_ffff),
    (16, 0x0000_0000_ffff_ffff),
];

/// Reverses [`interleave`], ignoring the odd bits.
fn deinterleave(bits: u64) -> u32 {
    let join = |bits: u64, (shift, mask): &(u32, u64)| (bits | (bits >> shift)) & mask;
    DEINTERLEAVE_STEPS.iter().fold(bits & ROW_BITS, join) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    const PALERMO: Point = Point {
        longitude: 13.361389,
        latitude: 38.115556,
    };

    #[test]
    fn score_matches_redis_and_decodes_to_cell_center() {
        assert_eq!(PALERMO.score(), 3_479_099_956_230_698);
        let found = Point::from_score(PALERMO.score() as f64);
        assert_eq!(found.longitude.to_string(), "13.361389338970184");
        assert_eq!(found.latitude.to_string(), "38.1155563954963");
        assert_eq!(&found.geohash(), b"sqc8b49rny0");
    }

    #[test]
    fn interleave_round_trips() {
        for number in [0, 1, 2, 0x5555_5555, 0xffff_ffff, 0x0123_4567, 1 << 26] {
            assert_eq!(deinterleave(interleave(number)), number);
            assert_eq!(
                deinterleave(interleave(number) | 0xaaaa_aaaa_aaaa_aaaa),
                number
            );
            assert_eq!(interleave(number).count_ones(), number.count_ones());
        }
        assert_eq!(interleave(0b1011), 0b0100_0101);
    }

    #[test]
    fn any_score_decodes_to_valid_point() {
        let scores = [
            f64::INFINITY,
            f64::NEG_INFINITY,
            -1.0,
            -1e300,
            1e300,
            0.5,
            -0.0,
        ];
        for score in scores
            .into_iter()
            .chain((0..70).map(|n| 2_f64.powi(n) - 1.0))
        {
            let point = Point::from_score(score);
            assert!(LONGITUDES.contains(point.longitude), "{score}");
            assert!(LATITUDES.contains(point.latitude), "{score}");
        }
    }

    #[test]
    fn cells_around_the_edges_are_neighbours() {
        let corner = Cell {
            column: 0,
            row: 7,
            bits: 3,
        };
        let beyond = Cell {
            column: 7,
            row: 0,
            bits: 3,
        };
        assert_eq!(corner.neighbour(-1, 1), beyond);
        assert_eq!(beyond.neighbour(1, -1), corner);
        assert_eq!(corner.neighbour(0, 0), corner);
    }

    #[test]
    fn cells_partition_scores() {
        let scores = Cell::containing(PALERMO, 5).scores();
        assert!(scores.contains(&(PALERMO.score() as f64)));
        assert_eq!(scores.end - scores.start, 2_f64.powi(42));
        let east = Cell::containing(PALERMO, 5).neighbour(1, 0).scores();
        assert!(east.start >= scores.end || east.end <= scores.start);
    }

    #[test]
    fn distance_is_never_nan() {
        for longitude in 0..=180 {
            for latitude in [0.0, 17.3, 45.0, 85.05] {
                let a = Point {
                    longitude: 0.0,
                    latitude,
                };
                let b = Point {
                    longitude: f64::from(longitude),
                    latitude: -latitude,
                };
                let distance = a.distance_to(b);
                assert!(
                    (0.0..=PI * EARTH_RADIUS_M).contains(&distance),
                    "{distance}"
                );
            }
        }
    }
}
