//! Combines the text and the vector results of FT.HYBRID.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::matching::Workspace;
use crate::memory::Held;
use crate::pipeline::{Pipeline, Role, Rows};
use crate::plan::{Fusion, KEY, Method, SCORE};
use crate::value::{Row, Value, size_of_row};

pub(super) async fn fuse(fusion: &Fusion, branches: [Rows; 2], space: &Workspace) -> Result<Rows> {
    let mut by_key: Held<BTreeMap<Value, (Row, f64)>> = Held::new(&space.host.pool);
    for (branch, mut rows) in branches.into_iter().enumerate() {
        let (column, mut rank) = (fusion.columns[branch], 0.0);
        while let Some(row) = rows.pop()? {
            rank += 1.0;
            let own = row[column]
                .number()
                .map_or(0.0, [std::convert::identity, fusion.similarity][branch]);
            by_key.charge(2 * size_of_row(&row))?;
            let (row, score) = by_key.entry(row[KEY].clone()).or_insert((row, 0.0));
            *score += match fusion.method {
                Method::ReciprocalRank { constant } => 1.0 / (constant + rank),
                Method::Linear { weights } => weights[branch] * own,
            };
            (row[column], row[SCORE]) = (Value::Number(own), Value::Number(*score));
            space.pace.pause().await;
        }
    }
    let (mut pipeline, total) = (
        Pipeline::new(&fusion.steps, Role::Whole, &space.host.pool),
        by_key.len(),
    );
    while let Some((_, (row, _))) = by_key.pop_first() {
        pipeline.push(row)?;
        space.pace.pause().await;
    }
    pipeline.finish(total as u64, &space.pace).await
}
