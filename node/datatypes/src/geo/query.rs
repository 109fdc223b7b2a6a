//! Argument parsing for GEOSEARCH, GEORADIUS and their variants.

use almandine_catalog::{Args, CommandError};
use almandine_protocol::number;
use almandine_storage::types::zset::LiveZset;

use super::area::{Area, Shape};
use super::point::Point;
use super::polygon::Polygon;
use super::{parse_point, unit_m};

const NO_SUCH_MEMBER: CommandError =
    CommandError::new("ERR could not decode requested zset member");

/// The argument layout of a search command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    /// GEORADIUS: key, longitude, latitude, radius, unit, options.
    Coordinates(StoreOption),
    /// GEORADIUSBYMEMBER: key, member, radius, unit, options.
    Member(StoreOption),
    /// GEOSEARCH: key, options.
    Search,
    /// GEOSEARCHSTORE: target, key, options.
    SearchStore,
}

/// Whether a GEORADIUS variant accepts STORE and STOREDIST.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StoreOption {
    Allowed,
    Refused,
}

/// A parsed search and its output options.
#[derive(Debug, Default)]
pub(super) struct Query<'a> {
    /// `None` if the centre is a member of a missing key.
    pub(super) area: Option<Area>,
    /// `None` leaves the results unsorted.
    pub(super) order: Option<SortOrder>,
    /// Maximum number of results.
    pub(super) count: Option<usize>,
    /// ANY: returns the first matches found instead of the nearest.
    pub(super) takes_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_score: bool,
    pub(super) with_coordinates: bool,
    /// The key in which to store the result.
    pub(super) target: Option<&'a [u8]>,
    /// Whether distances are stored as scores.
    pub(super) stores_distances: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SortOrder {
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
    syntax: Syntax,
    zset: Option<LiveZset<'z>>,
    query: Query<'a>,
    center: Option<Center>,
    /// The shape and its unit in metres.
    shape: Option<(Shape, f64)>,
}

impl Syntax {
    /// Returns the argument index of the source key.
    pub(super) fn source(self) -> usize {
        match self {
            Syntax::SearchStore => 2,
            _ => 1,
        }
    }

    fn is_geosearch(self) -> bool {
        matches!(self, Syntax::Search | Syntax::SearchStore)
    }
}

impl<'a> Query<'a> {
    /// Parses a search of `zset`.
    pub(super) fn parse(
        args: Args<'a>,
        syntax: Syntax,
        zset: Option<LiveZset<'_>>,
    ) -> Result<Self, CommandError> {
        let mut parser = Parser {
            args,
            syntax,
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
    fn positional(&mut self) -> Result<usize, CommandError> {
        let args = self.args;
        match self.syntax {
            Syntax::Coordinates(_) => {
                self.center = Some(Center::Coordinates(parse_point(args, 2)?));
                self.shape = Some(circle(args, 4)?);
                Ok(6)
            }
            // The radius is not validated if the key does not exist.
            Syntax::Member(_) if self.zset.is_none() => Ok(5),
            Syntax::Member(_) => {
                self.center = Some(Center::Member(self.member(2)?));
                self.shape = Some(circle(args, 3)?);
                Ok(5)
            }
            Syntax::Search => Ok(2),
            Syntax::SearchStore => {
                self.query.target = Some(args.at(1));
                Ok(3)
            }
        }
    }

    /// Parses the option at argument `i` and returns the index of the next one.
    fn option(&mut self, i: usize) -> Result<usize, CommandError> {
        let (args, query) = (self.args, &mut self.query);
        let has_value = i + 1 < args.len();
        if args.is(i, "withdist") {
            query.with_distance = true;
        } else if args.is(i, "withhash") {
            query.with_score = true;
        } else if args.is(i, "withcoord") {
            query.with_coordinates = true;
        } else if args.is(i, "any") {
            query.takes_any = true;
        } else if args.is(i, "asc") {
            query.order = Some(SortOrder::NearestFirst);
        } else if args.is(i, "desc") {
            query.order = Some(SortOrder::FarthestFirst);
        } else if args.is(i, "count") && has_value {
            let count = usize::try_from(args.integer(i + 1)?).ok();
            let count = count.filter(|count| *count > 0);
            query.count = Some(count.ok_or(CommandError::new("ERR COUNT must be > 0"))?);
            return Ok(i + 2);
        } else {
            return match self.syntax {
                Syntax::Search | Syntax::SearchStore => self.geosearch_option(i),
                Syntax::Coordinates(store) | Syntax::Member(store) => {
                    let is_distance = args.is(i, "storedist");
                    let is_store = is_distance || args.is(i, "store");
                    if !is_store || !has_value || store == StoreOption::Refused {
                        return Err(CommandError::SYNTAX);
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
    fn geosearch_option(&mut self, i: usize) -> Result<usize, CommandError> {
        let (args, values) = (self.args, self.args.len() - i - 1);
        let shape = self.shape.as_ref().map(|(shape, _)| shape);
        let has_polygon = matches!(shape, Some(Shape::Polygon(_)));
        let may_be_circle = matches!(shape, None | Some(Shape::Circle { .. }));
        let may_be_rectangle = matches!(shape, None | Some(Shape::Rectangle { .. }));
        let may_be_polygon = (shape.is_none() || has_polygon) && self.center.is_none();
        let has_member = matches!(self.center, Some(Center::Member(_)));
        let has_coordinates = matches!(self.center, Some(Center::Coordinates(_)));
        if args.is(i, "storedist") && self.syntax == Syntax::SearchStore {
            self.query.stores_distances = true;
            Ok(i + 1)
        } else if args.is(i, "frommember") && values >= 1 && !has_coordinates && !has_polygon {
            self.center = Some(Center::Member(self.member(i + 1)?));
            Ok(i + 2)
        } else if args.is(i, "fromlonlat") && values >= 2 && !has_member && !has_polygon {
            self.center = Some(Center::Coordinates(parse_point(args, i + 1)?));
            Ok(i + 3)
        } else if args.is(i, "byradius") && values >= 2 && may_be_circle {
            self.shape = Some(circle(args, i + 1)?);
            Ok(i + 3)
        } else if args.is(i, "bybox") && values >= 3 && may_be_rectangle {
            self.shape = Some(rectangle(args, i + 1)?);
            Ok(i + 4)
        } else if args.is(i, "bypolygon") && values >= 2 && may_be_polygon {
            let vertices = vertices(args, i + 1)?;
            let next = i + 2 + 2 * vertices.len();
            self.shape = Some((Shape::Polygon(Polygon::new(vertices)), 1.0));
            Ok(next)
        } else {
            Err(CommandError::SYNTAX)
        }
    }

    /// Returns the position of the member at argument `i`, or `None` if the key does not exist.
    fn member(&self, i: usize) -> Result<Option<Point>, CommandError> {
        let Some(zset) = self.zset else {
            return Ok(None);
        };
        let score = zset.score(self.args.at(i)).ok_or(NO_SUCH_MEMBER)?;
        Ok(Some(Point::from_score(score)))
    }

    /// Checks that the options are compatible and builds the query.
    fn finish(mut self) -> Result<Query<'a>, CommandError> {
        let query = &self.query;
        if query.target.is_some()
            && (query.with_distance || query.with_score || query.with_coordinates)
        {
            return Err(CommandError::new(match self.syntax.is_geosearch() {
                true => {
                    "ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                }
                false => {
                    "ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                }
            }));
        }
        let has_polygon = matches!(self.shape, Some((Shape::Polygon(_), _)));
        if self.syntax.is_geosearch() {
            let missing = match (self.center.is_some() || has_polygon, self.shape.is_some()) {
                (false, _) => Some("FROMMEMBER or FROMLONLAT"),
                (_, false) => Some("BYRADIUS and BYBOX"),
                _ => None,
            };
            if let Some(words) = missing {
                let before = format!("ERR exactly one of {words} can be specified for ");
                return Err(CommandError::quoting(&before, self.args.at(0), ""));
            }
        }
        if query.takes_any && query.count.is_none() {
            return Err(CommandError::new(
                "ERR the ANY argument requires COUNT argument",
            ));
        }
        let center = match self.center {
            Some(Center::Coordinates(point)) => Some(point),
            Some(Center::Member(point)) => point,
            None => None,
        };
        if let Some((shape, unit_m)) = self.shape {
            self.query.area = match shape {
                Shape::Polygon(polygon) => Some(Area::from_polygon(polygon)),
                _ => center.map(|center| Area::new(center, shape, unit_m)),
            };
        }
        Ok(self.query)
    }
}

/// Parses a radius and unit, starting at argument `i`.
fn circle(args: Args<'_>, i: usize) -> Result<(Shape, f64), CommandError> {
    let radius = size(args.at(i), "ERR need numeric radius")?;
    if radius < 0.0 {
        return Err(CommandError::new("ERR radius cannot be negative"));
    }
    Ok((Shape::Circle { radius }, unit_m(args, i + 1)?))
}

/// Parses a width, height and unit, starting at argument `i`.
fn rectangle(args: Args<'_>, i: usize) -> Result<(Shape, f64), CommandError> {
    let width = size(args.at(i), "ERR need numeric width")?;
    let height = size(args.at(i + 1), "ERR need numeric height")?;
    if width < 0.0 || height < 0.0 {
        return Err(CommandError::new("ERR height or width cannot be negative"));
    }
    Ok((Shape::Rectangle { width, height }, unit_m(args, i + 2)?))
}

fn size(text: &[u8], error: &'static str) -> Result<f64, CommandError> {
    number::parse_double(text).ok_or(CommandError::new(error))
}

/// Parses a vertex count and the vertices, starting at argument `i`.
fn vertices(args: Args<'_>, i: usize) -> Result<Vec<Point>, CommandError> {
    let count = args.integer(i).ok();
    let count = count
        .and_then(|count| i32::try_from(count).ok())
        .ok_or(CommandError::new("ERR invalid number of vertices"))?;
    let available = (args.len() - i - 1) / 2;
    let count = usize::try_from(count).ok();
    let count = count
        .filter(|count| (3..=available).contains(count))
        .ok_or(CommandError::new(
            "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices",
        ))?;
    (0..count)
        .map(|nth| parse_point(args, i + 1 + 2 * nth))
        .collect()
}
