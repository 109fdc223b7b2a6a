//! Replaces one search index with another, and deletes its documents.

use super::operations::Operation;
use super::trial::{Done, Trial};
use almandine_tests::resp::Value;

pub(super) const DROP_INDEX: Operation = Operation {
    name: "drop-index",
    applies: |_| true,
    prepare,
    run,
    finish,
};

fn prepare(trial: &mut Trial) -> Done {
    trial.start_shard()?;
    trial.nodes[0].call("FT.CREATE old PREFIX 1 doc: SCHEMA n NUMERIC")?;
    for n in 1..=150 {
        trial.nodes[0].call(&format!("HSET doc:{n} n {n}"))?;
    }
    trial.save(trial.setting.persistence)?;
    trial.start_writer();
    Ok(())
}

fn run(trial: &mut Trial) -> Done {
    trial.nodes[0].call("FT.CREATE new PREFIX 1 doc: SCHEMA n NUMERIC")?;
    trial.nodes[0].call("FT.DROPINDEX old DD").map(drop)
}

/// Every index matches the keys, no document outlives the old index, and acknowledged changes remain.
fn finish(trial: &mut Trial) -> Done {
    let (is_durable, mut last) = (
        trial.has_succeeded && trial.keeps_acknowledged,
        String::new(),
    );
    for node in trial.settled_shards()?.remove(0).nodes {
        // The node may refuse reads for a moment, but its first complete answer counts.
        let mut is_right = false;
        trial.wait("the indexes", |it| {
            let list = |line: &str| it.nodes[node].call(line).ok().and_then(Value::elements);
            let (Some(names), Some(keys)) = (list("FT._LIST"), list("KEYS doc:*")) else {
                return false;
            };
            let names = Vec::from_iter(names.iter().filter_map(Value::text));
            let totals: Option<Vec<_>> = names
                .iter()
                .map(|it| list(&format!("FT.SEARCH {it} @n>0 LIMIT 0 0"))?[0].integer())
                .collect();
            is_right = totals.iter().flatten().all(|it| *it == keys.len() as i64)
                && (keys.is_empty() || names.iter().any(|it| it == "old"))
                && (!is_durable || names == ["new"]);
            last = format!(
                "node {node} has {} keys, and the indexes {names:?} with {totals:?}",
                keys.len()
            );
            totals.is_some()
        })?;
        is_right.then_some(()).ok_or_else(|| last.clone())?;
    }
    Ok(())
}
