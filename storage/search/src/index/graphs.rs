//! Lets the node copy an index's HNSW graphs to files and back. Only one export or import of a graph may exist at a time.

use std::cell::RefCell;
use std::rc::Rc;

use super::vectors::{Import, Vectors};
use super::{Index, Values};
use crate::error::shown;
use crate::graph_file::{GraphError, GraphId, Restored};
use crate::id::{DocSet, FieldId};

/// A smaller graph is built so quickly that it gets no file.
const VECTORS_MIN: usize = 256;
/// A file is rewritten once the graph's size divided by this has changed: while changes continue, and after they stop.
const BUSY_DIVISOR: u64 = 32;
const QUIET_DIVISOR: u64 = 512;

/// How a graph relates to its file. The numbers are values of [`Vectors::changes`].
#[derive(Default)]
pub(super) struct FileState {
    /// Whether the one chance to restore the graph has passed.
    is_offered: bool,
    pub(super) stored: Option<u64>,
    polled: u64,
}

/// The graph of one field.
#[derive(Clone)]
pub struct Graph {
    pub id: GraphId,
    index: Rc<RefCell<Index>>,
    field: FieldId,
}

/// How far a file lags behind its graph.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lag {
    None,
    /// Worth a write only at shutdown.
    Slight,
    Large,
}

impl Graph {
    /// Returns the graphs that deserve a file, or may once the index is built.
    pub(crate) fn all_of(shared: &Rc<RefCell<Index>>) -> Vec<Graph> {
        let index = shared.borrow();
        let is_incomplete = index.is_scanning() || index.has_failed();
        let fields = index.definition.fields.iter().zip(&index.contents.fields);
        let graphs = fields.enumerate().filter_map(|(at, (field, indexed))| {
            let id = GraphId::of(&index.definition, field)?;
            (is_incomplete || indexed.vectors().len() >= VECTORS_MIN).then(|| Graph {
                id,
                index: shared.clone(),
                field: FieldId(at),
            })
        });
        graphs.collect()
    }

    /// Returns the name of the index, for the log.
    pub fn index_name(&self) -> String {
        shown(self.index.borrow().definition.name()).to_string()
    }

    /// Whether the index is still reading the keys.
    fn is_scanning(&self) -> bool {
        self.index.borrow().is_scanning()
    }

    /// Returns the size of the vectors in bytes.
    pub fn vector_memory(&self) -> Result<usize, GraphError> {
        self.with(|vectors, _| vectors.memory())
    }

    /// Returns `true` at most once: when the keys have been read, if most vectors are still unlinked.
    pub fn take_restore_request(&self) -> bool {
        let take = |vectors: &mut Vectors, _: &DocSet| {
            !std::mem::replace(&mut vectors.file.is_offered, true)
                && vectors.backlog() > vectors.linked()
        };
        !self.is_scanning() && matches!(self.with(take), Ok(true))
    }

    /// Call about once a second: a graph is quiet if it has not changed since the previous call.
    pub fn poll_lag(&self, has_file: bool) -> Lag {
        let poll = |vectors: &mut Vectors, _: &DocSet| {
            let is_quiet =
                std::mem::replace(&mut vectors.file.polled, vectors.changes) == vectors.changes;
            let divisor = if is_quiet {
                QUIET_DIVISOR
            } else {
                BUSY_DIVISOR
            };
            match vectors
                .file
                .stored
                .filter(|_| has_file)
                .map(|stored| vectors.changes - stored)
            {
                // A file that has yet to be restored must not be overwritten.
                _ if !vectors.file.is_offered
                    || vectors.is_partial()
                    || vectors.linked() < VECTORS_MIN =>
                {
                    Lag::None
                }
                Some(0) => Lag::None,
                Some(changes) if changes <= vectors.linked() as u64 / divisor => Lag::Slight,
                _ => Lag::Large,
            }
        };
        self.with(poll).unwrap_or(Lag::None)
    }

    pub fn export(&self) -> Result<GraphExport, GraphError> {
        self.with(|vectors, _| {
            vectors.start_export();
            GraphExport {
                graph: self.clone(),
                changes: vectors.changes,
            }
        })
    }

    /// Queries scan the vectors until the import ends.
    pub fn import(&self) -> Result<GraphImport, GraphError> {
        self.with(Vectors::start_import)?;
        Ok(GraphImport {
            graph: self.clone(),
            progress: Import::default(),
        })
    }

    fn with<T>(&self, work: impl FnOnce(&mut Vectors, &DocSet) -> T) -> Result<T, GraphError> {
        let mut index = self.index.borrow_mut();
        let field = index
            .contents
            .fields
            .get_mut(self.field.0)
            .ok_or(GraphError::Closed)?;
        match &mut field.values {
            Values::Vectors(vectors) => Ok(work(vectors, &field.present)),
            _ => Err(GraphError::Closed),
        }
    }
}

/// Produces the blocks of a graph's file.
pub struct GraphExport {
    graph: Graph,
    changes: u64,
}

impl GraphExport {
    /// The last block is empty.
    pub fn next_block(&mut self) -> Result<Vec<u8>, GraphError> {
        self.graph
            .with(|vectors, _| vectors.export())?
            .ok_or(GraphError::Closed)
    }

    /// Records that the file is in place.
    pub fn commit(self) -> Result<(), GraphError> {
        self.graph.with(|vectors, _| {
            // An index that was emptied meanwhile counts from 0 again.
            vectors.file.stored = Some(self.changes).filter(|stored| *stored <= vectors.changes);
        })
    }
}

impl Drop for GraphExport {
    fn drop(&mut self) {
        // A closed index has nothing to end.
        let _ = self.graph.with(|vectors, _| vectors.end_transfer());
    }
}

/// Restores a graph in short steps: `prepare`, `add_block`, then `finish`. If it is dropped early, the graph is rebuilt.
pub struct GraphImport {
    graph: Graph,
    progress: Import,
}

impl GraphImport {
    /// Drops links that were built before the import. Repeat until it returns `true`.
    pub fn prepare(&mut self) -> Result<bool, GraphError> {
        self.step(|vectors, _, _| Ok(vectors.clear_graph()))
    }

    pub fn add_block(&mut self, block: &[u8]) -> Result<(), GraphError> {
        self.step(|vectors, progress, _| vectors.import(progress, block))
    }

    /// Repeat until it returns the result.
    pub fn finish(&mut self) -> Result<Option<Restored>, GraphError> {
        self.step(|vectors, progress, _| vectors.finish_import(progress))
    }

    fn step<T>(
        &mut self,
        work: impl FnOnce(&mut Vectors, &mut Import, &DocSet) -> Result<T, GraphError>,
    ) -> Result<T, GraphError> {
        self.graph.index.borrow_mut().measure(|contents, _| {
            let field = contents
                .fields
                .get_mut(self.graph.field.0)
                .ok_or(GraphError::Closed)?;
            match &mut field.values {
                Values::Vectors(vectors) if vectors.is_importing() => {
                    work(vectors, &mut self.progress, &field.present)
                }
                _ => Err(GraphError::Closed),
            }
        })
    }
}

impl Drop for GraphImport {
    fn drop(&mut self) {
        // This fails if the import has finished or the index is closed, and then nothing needs to be undone.
        let _ = self.step(|vectors, _, present| {
            vectors.abort_import(present);
            Ok(())
        });
        let mut index = self.graph.index.borrow_mut();
        index.measure(|_, _| self.progress = Import::default());
        // Linking has waited for the import.
        index.host.waker.borrow().wake_by_ref();
    }
}
