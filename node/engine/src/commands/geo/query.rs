//! Argument parsing for GEOSEARCH, GEORADIUS and their variants.

use almandine_catalog::{Args, Fault};
use almandine_protocol::number;
use almandine_storage::Zset;

use super::area::{Area, Shape};
use super::place::Point;
use super::polygon::Polygon;
use super::{place, unit_m};

const NO_SUCH_MEMBER: Fault = Fault::new("ERR could not decode requested zset member");

/// The argument layout of a search command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Spelling {
    /// GEORADIUS: key, longitude, latitude, radius, unit, options.
    Coordinates(Storing),
    /// GEORADIUSBYMEMBER: key, member, radius, unit, options.
    Member(Storing),
    /// GEOSEARCH: key, options.
    Options,
    /// GEOSEARCHSTORE: target, key, options.
    OptionsBehindTarget,
}

/// Whether a GEORADIUS variant accepts STORE and STOREDIST.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Storing {
    Allowed,
    Refused,
}

/// A parsed search and its output options.
#[derive(Debug, Default)]
pub(super) struct Query<'a> {
    /// `None` if the centre is a member of a missing key.
    pub(super) area: Option<Area>,
    /// `None` leaves the results unsorted.
    pub(super) order: Option<Order>,
    /// Maximum number of results.
    pub(super) count: Option<usize>,
    /// ANY: returns the first matches found instead of the nearest.
    pub(super) takes_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_score: bool,
    pub(super) with_place: bool,
    /// The key in which to store the result.
    pub(super) target: Option<&'a [u8]>,
    /// Whether distances are stored as scores.
    pub(super) stores_distances: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    NearestFirst,
    FarthestFirst,
}

/// The centre of a search.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Center {
    /// A member's position, or `None` if the key does not exist.
    Member(Option<Point>),
    Coordinates(Point),
}

struct Parser<'a, 'z> {
    args: Args<'a>,
    spelling: Spelling,
    zset: Option<&'z Zset>,
    query: Query<'a>,
    center: Option<Center>,
    /// The shape and its unit in metres.
    shape: Option<(Shape, f64)>,
}

impl Spelling {
    /// Returns the argument index of the source key.
    pub(super) fn source(self) -> usize {
        match self {
            Spelling::OptionsBehindTarget => 2,
            _ => 1,
        }
    }

    fn has_options_alone(self) -> bool {
        matches!(self, Spelling::Options | Spelling::OptionsBehindTarget)
    }
}

impl<'a> Query<'a> {
    /// Parses a search of `zset`.
    pub(super) fn parse(
        args: Args<'a>,
        spelling: Spelling,
        zset: Option<&Zset>,
    ) -> Result<Self, Fault> {
        let mut parser = Parser {
            args,
            spelling,
            zset,
            query: Query::default(),
            center: None,
            shape: None,
        };
        let mut i = parser.positional()?;
        while i < args.len() {
            i = parser.option(i)?;
        }
        parser.finish()
    }
}

impl<'a> Parser<'a, '_> {
    /// Parses the positional arguments and returns the index of the first option.
    fn positional(&mut self) -> Result<usize, Fault> {
        let args = self.args;
        match self.spelling {
            Spelling::Coordinates(_) => {
                self.center = Some(Center::Coordinates(place(args, 2)?));
                self.shape = Some(circle(args, 4)?);
                Ok(6)
            }
            // The radius is not validated if the key does not exist.
            Spelling::Member(_) if self.zset.is_none() => Ok(5),
            Spelling::Member(_) => {
                self.center = Some(Center::Member(self.member(2)?));
                self.shape = Some(circle(args, 3)?);
                Ok(5)
            }
            Spelling::Options => Ok(2),
            Spelling::OptionsBehindTarget => {
                self.query.target = Some(args.at(1));
                Ok(3)
            }
        }
    }

    /// Parses the option at argument `i` and returns the index of the next one.
    fn option(&mut self, i: usize) -> Result<usize, Fault> {
        let (args, query) = (self.args, &mut self.query);
        let has_value = i + 1 < args.len();
        if args.is(i, "withdist") {
            query.with_distance = true;
        } else if args.is(i, "withhash") {
            query.with_score = true;
        } else if args.is(i, "withcoord") {
            query.with_place = true;
        } else if args.is(i, "any") {
            query.takes_any = true;
        } else if args.is(i, "asc") {
            query.order = Some(Order::NearestFirst);
        } else if args.is(i, "desc") {
            query.order = Some(Order::FarthestFirst);
        } else if args.is(i, "count") && has_value {
            let count = usize::try_from(args.integer(i + 1)?).ok();
            let count = count.filter(|count| *count > 0);
            query.count = Some(count.ok_or(Fault::new("ERR COUNT must be > 0"))?);
            return Ok(i + 2);
        } else {
            return match self.spelling {
                Spelling::Options | Spelling::OptionsBehindTarget => self.where_to_look(i),
                Spelling::Coordinates(storing) | Spelling::Member(storing) => {
                    let is_distance = args.is(i, "storedist");
                    let is_store = is_distance || args.is(i, "store");
                    if !is_store || !has_value || storing == Storing::Refused {
                        return Err(Fault::SYNTAX);
                    }
                    (query.target, query.stores_distances) = (Some(args.at(i + 1)), is_distance);
                    Ok(i + 2)
                }
            };
        }
        Ok(i + 1)
    }

    /// Parses an option specific to GEOSEARCH and GEOSEARCHSTORE. Only one kind of centre and one kind of shape are
    /// allowed; if an option is repeated, the last one wins.
    fn where_to_look(&mut self, i: usize) -> Result<usize, Fault> {
        let (args, values) = (self.args, self.args.len() - i - 1);
        let shape = self.shape.as_ref().map(|(shape, _)| shape);
        let has_polygon = matches!(shape, Some(Shape::Polygon(_)));
        let may_be_circle = matches!(shape, None | Some(Shape::Circle { .. }));
        let may_be_rectangle = matches!(shape, None | Some(Shape::Rectangle { .. }));
        let may_be_polygon = (shape.is_none() || has_polygon) && self.center.is_none();
        let has_member = matches!(self.center, Some(Center::Member(_)));
        let has_coordinates = matches!(self.center, Some(Center::Coordinates(_)));
        if args.is(i, "storedist") && self.spelling == Spelling::OptionsBehindTarget {
            self.query.stores_distances = true;
            Ok(i + 1)
        } else if args.is(i, "frommember") && values >= 1 && !has_coordinates && !has_polygon {
            self.center = Some(Center::Member(self.member(i + 1)?));
            Ok(i + 2)
        } else if args.is(i, "fromlonlat") && values >= 2 && !has_member && !has_polygon {
            self.center = Some(Center::Coordinates(place(args, i + 1)?));
            Ok(i + 3)
        } else if args.is(i, "byradius") && values >= 2 && may_be_circle {
            self.shape = Some(circle(args, i + 1)?);
            Ok(i + 3)
        } else if args.is(i, "bybox") && values >= 3 && may_be_rectangle {
            self.shape = Some(rectangle(args, i + 1)?);
            Ok(i + 4)
        } else if args.is(i, "bypolygon") && values >= 2 && may_be_polygon {
            let corners = corners(args, i + 1)?;
            let next = i + 2 + 2 * corners.len();
            self.shape = Some((Shape::Polygon(Polygon::new(corners)), 1.0));
            Ok(next)
        } else {
            Err(Fault::SYNTAX)
        }
    }

    /// Returns the position of the member at argument `i`, or `None` if the key does not exist.
    fn member(&self, i: usize) -> Result<Option<Point>, Fault> {
        let Some(zset) = self.zset else {
            return Ok(None);
        };
        let score = zset.score(self.args.at(i)).ok_or(NO_SUCH_MEMBER)?;
        Ok(Some(Point::of_score(score)))
    }

    /// Checks that the options are compatible and builds the query.
    fn finish(mut self) -> Result<Query<'a>, Fault> {
        let query = &self.query;
        if query.target.is_some() && (query.with_distance || query.with_score || query.with_place) {
            return Err(Fault::new(match self.spelling.has_options_alone() {
                true => {
                    "ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                }
                false => {
                    "ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                }
            }));
        }
        let has_polygon = matches!(self.shape, Some((Shape::Polygon(_), _)));
        if self.spelling.has_options_alone() {
            let lacks = match (self.center.is_some() || has_polygon, self.shape.is_some()) {
                (false, _) => Some("FROMMEMBER or FROMLONLAT"),
                (_, false) => Some("BYRADIUS and BYBOX"),
                _ => None,
            };
            if let Some(words) = lacks {
                let before = format!("ERR exactly one of {words} can be specified for ");
                return Err(Fault::quoting(&before, self.args.at(0), ""));
            }
        }
        if query.takes_any && query.count.is_none() {
            return Err(Fault::new("ERR the ANY argument requires COUNT argument"));
        }
        let center = match self.center {
            Some(Center::Coordinates(place)) => Some(place),
            Some(Center::Member(place)) => place,
            None => None,
        };
        if let Some((shape, unit_m)) = self.shape {
            self.query.area = match shape {
                Shape::Polygon(polygon) => Some(Area::of_polygon(polygon)),
                _ => center.map(|center| Area::new(center, shape, unit_m)),
            };
        }
        Ok(self.query)
    }
}

/// Parses a radius and unit, starting at argument `i`.
fn circle(args: Args<'_>, i: usize) -> Result<(Shape, f64), Fault> {
    let radius = size(args.at(i), "ERR need numeric radius")?;
    if radius < 0.0 {
        return Err(Fault::new("ERR radius cannot be negative"));
    }
    Ok((Shape::Circle { radius }, unit_m(args, i + 1)?))
}

/// Parses a width, height and unit, starting at argument `i`.
fn rectangle(args: Args<'_>, i: usize) -> Result<(Shape, f64), Fault> {
    let width = size(args.at(i), "ERR need numeric width")?;
    let height = size(args.at(i + 1), "ERR need numeric height")?;
    if width < 0.0 || height < 0.0 {
        return Err(Fault::new("ERR height or width cannot be negative"));
    }
    Ok((Shape::Rectangle { width, height }, unit_m(args, i + 2)?))
}

fn size(text: &[u8], refusal: &'static str) -> Result<f64, Fault> {
    number::parse_double(text).ok_or(Fault::new(refusal))
}

/// Parses a vertex count and the vertices, starting at argument `i`.
fn corners(args: Args<'_>, i: usize) -> Result<Vec<Point>, Fault> {
    let count = args.integer(i).ok();
    let count = count
        .and_then(|count| i32::try_from(count).ok())
        .ok_or(Fault::new("ERR invalid number of vertices"))?;
    let room = (args.len() - i - 1) / 2;
    let count = usize::try_from(count).ok();
    let count = count
        .filter(|count| (3..=room).contains(count))
        .ok_or(Fault::new(
            "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices",
        ))?;
    (0..count).map(|nth| place(args, i + 1 + 2 * nth)).collect()
}
