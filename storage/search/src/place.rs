//! Points and circles on the Earth.

use crate::error::{Result, error};
use crate::words;

/// In metres, as in Redis.
const EARTH_RADIUS: f64 = 6_372_797.560_856;
const UNITS: [(&str, f64); 4] = [("m", 1.0), ("km", 1000.0), ("mi", 1609.34), ("ft", 0.3048)];

#[derive(Debug, Clone, Copy)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Circle {
    pub(crate) centre: Point,
    pub(crate) metres: f64,
}

impl Point {
    pub(crate) fn new(longitude: f64, latitude: f64) -> Option<Point> {
        (longitude.abs() <= 180.0 && latitude.abs() <= 90.0).then_some(Point {
            longitude,
            latitude,
        })
    }

    /// Parses `longitude,latitude`.
    pub(crate) fn parse(text: &[u8]) -> Option<Point> {
        let mut parts = text
            .split(|it| b", ".contains(it))
            .filter(|it| !it.is_empty())
            .map(words::number);
        Point::new(parts.next()??, parts.next()??).filter(|_| parts.next().is_none())
    }

    pub(crate) fn metres_to(self, other: Point) -> f64 {
        let haversine = |degrees: f64| (degrees.to_radians() / 2.0).sin().powi(2);
        let scale = self.latitude.to_radians().cos() * other.latitude.to_radians().cos();
        let sum = haversine(self.latitude - other.latitude)
            + scale * haversine(self.longitude - other.longitude);
        2.0 * EARTH_RADIUS * sum.sqrt().min(1.0).asin()
    }
}

impl Circle {
    pub(crate) fn parse([longitude, latitude, radius, unit]: [&[u8]; 4]) -> Result<Circle> {
        let centre = words::number(longitude)
            .zip(words::number(latitude))
            .and_then(|it| Point::new(it.0, it.1));
        Ok(Circle {
            centre: centre.ok_or_else(|| error!("Invalid GeoFilter lat/lon"))?,
            metres: words::amount(radius, "the radius")? * words::choice(unit, "the unit", &UNITS)?,
        })
    }

    /// Returns the band of latitudes that contains the circle.
    pub(crate) fn latitudes(self) -> std::ops::RangeInclusive<f64> {
        let degrees = ((self.metres + 1.0) / EARTH_RADIUS).to_degrees();
        self.centre.latitude - degrees..=self.centre.latitude + degrees
    }
}
