//! Cursors. Each holds the remaining rows of a finished aggregation, so later writes do not affect it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use almandine_protocol::{Reply, Version};

use super::reply::Page;
use super::{Indexes, Task};
use crate::error::{Result, ensure, error};
use crate::matching::Workspace;
use crate::pipeline::Rows;
use crate::plan::{Layout, Paging};
use crate::schema::{Catalog, Definition};
use crate::words::Words;

const CURSORS_MAX: usize = 1024;

pub(super) struct Cursor {
    pub(super) index: Rc<Definition>,
    pub(super) layout: Rc<Layout>,
    pub(super) rows: Rows,
    pub(super) paging: Paging,
}

/// The cursors that are not being read, with the times at which they close.
#[derive(Default)]
pub(super) struct Cursors(RefCell<BTreeMap<u64, (Cursor, Instant)>>);

impl Cursors {
    pub(super) fn count(&self) -> usize {
        self.0.borrow().len()
    }

    /// Closes the cursors that are idle, or whose index has been dropped.
    pub(super) fn close_stale(&self, catalog: &Catalog) {
        let (now, exists) = (Instant::now(), |index: &Rc<Definition>| {
            catalog
                .find(index.name())
                .is_some_and(|it| Rc::ptr_eq(it, index) || it.extends(index))
        });
        self.0
            .borrow_mut()
            .retain(|_, it| it.1 > now && exists(&it.0.index));
    }

    /// Writes the next rows, and keeps the cursor if it has more.
    pub(super) async fn write_page(
        &self,
        mut id: u64,
        mut cursor: Cursor,
        out: &mut Vec<u8>,
        version: Version,
        space: &Workspace,
    ) -> Result<()> {
        ensure!(
            self.count() < CURSORS_MAX,
            "Too many cursors: a node is limited to {CURSORS_MAX}"
        );
        Reply::new(out, version).array(2);
        Page {
            layout: &cursor.layout,
            version,
            started: Instant::now(),
        }
        .write(&mut cursor.rows, cursor.paging.count, out, space)
        .await?;
        let (mut open, end) = (self.0.borrow_mut(), Instant::now() + cursor.paging.idle);
        while id == 0 || open.contains_key(&id) {
            id += 1;
        }
        Reply::new(out, version).integer(if cursor.rows.count > 0 {
            id.cast_signed()
        } else {
            0
        });
        open.extend((cursor.rows.count > 0).then_some((id, (cursor, end))));
        Ok(())
    }
}

impl Indexes {
    /// Starts FT.CURSOR, given its arguments with the index's own name.
    pub fn continue_cursor(&self, words: &[Vec<u8>], version: Version) -> Result<Task> {
        let mut words = Words(words);
        let reads = words.choice("FT.CURSOR", &[("READ", true), ("DEL", false)])?;
        let (index, id) = (words.value("the index")?, words.count("the cursor")? as u64);
        let count = words
            .take("COUNT")
            .then(|| words.count("COUNT"))
            .transpose()?;
        words.finish()?;
        self.close_stale_cursors();
        let found = self
            .cursors
            .0
            .borrow_mut()
            .extract_if(id..=id, |_, it| it.0.index.name() == index)
            .next();
        let (_, (mut cursor, _)) = found.ok_or_else(|| {
            error!(
                "Cursor {}",
                if reads { "not found" } else { "does not exist" }
            )
        })?;
        cursor.paging.count = count.filter(|it| *it > 0).unwrap_or(cursor.paging.count);
        let (cursors, space) = (self.cursors.clone(), self.space.clone());
        Ok(Task::new(Box::pin(async move {
            let mut out = Vec::new();
            match reads {
                true => {
                    cursors
                        .write_page(id, cursor, &mut out, version, &space)
                        .await?
                }
                false => Reply::new(&mut out, version).ok(),
            }
            Ok(vec![out])
        })))
    }
}
