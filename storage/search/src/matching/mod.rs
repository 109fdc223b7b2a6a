//! Finds, ranks and loads the matches of a query on one node.
//!
//! A query takes no lock and no snapshot. The inverted indexes decide for the documents that have not changed since it
//! started. The others are tested against their records whenever they are used, so every row matches the query.

mod expansion;
mod marks;
mod matcher;
mod nearest;
mod reader;
mod results;
mod scorer;
mod selection;

pub(crate) use self::reader::{Reader, Workspace};
pub(crate) use self::results::{Detail, Ranking, Results};
pub(crate) use self::scorer::Statistics;
pub(crate) use self::selection::{Measurement, Selection};
