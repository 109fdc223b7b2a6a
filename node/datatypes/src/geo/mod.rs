//! Geospatial commands. Coordinates are stored as geohash scores in a sorted set.

mod area;
mod entries;
mod members;
mod point;
mod polygon;
mod query;
mod search;
#[cfg(test)]
mod tests;

use almandine_catalog::{Args, CommandError};

pub use self::entries::COMMANDS;
use self::point::{LATITUDES, LONGITUDES, Point};

/// Parses the longitude at argument `i` and the latitude after it.
fn parse_point(args: Args<'_>, i: usize) -> Result<Point, CommandError> {
    let (longitude, latitude) = (args.double(i)?, args.double(i + 1)?);
    if LONGITUDES.contains(longitude) && LATITUDES.contains(latitude) {
        return Ok(Point {
            longitude,
            latitude,
        });
    }
    Err(CommandError::text(format!(
        "ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
    )))
}

/// Parses the unit at argument `i` and returns its length in metres.
fn unit_m(args: Args<'_>, i: usize) -> Result<f64, CommandError> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let found = units.into_iter().find(|(name, _)| args.is(i, name));
    found.map(|(_, metres)| metres).ok_or(CommandError::new(
        "ERR unsupported unit provided. please use M, KM, FT, MI",
    ))
}
