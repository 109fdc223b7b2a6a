//! Which slot a key belongs to, given its database, and whether a client may use that database.

use almandine_catalog::{Cause, CommandError};
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::Slot;
use almandine_storage::{Databases, Db};

use super::ClusterView;
use super::errors::refusal_error;

/// Returns the slot of all keys in `db`, if it is whole.
#[inline]
pub(crate) fn home(db: &Db) -> Option<Slot> {
    db.tables.home()?.try_into().ok()
}

pub(crate) fn slot_of(db: &Db, key: &[u8]) -> Slot {
    home(db).unwrap_or_else(|| Slot::of(key))
}

/// Gives `dbs` the number and the kinds of the cluster's databases.
pub(crate) fn follow(dbs: &mut Databases, view: &ClusterView) {
    let databases = view.topology.databases();
    dbs.grow(databases.count());
    dbs.set_homes(|db| databases.homes().get(db).map(u16::from));
}

/// Refuses a database that only this node's `cluster-databases` provides, because other members could not store its keys.
pub(crate) fn require_recorded(view: &ClusterView, db: usize) -> Result<(), CommandError> {
    match db < view.topology.databases().count() {
        true => Ok(()),
        false => Err(Cause::TryAgain.error(format!(
            "Database {db} can be used once the cluster has slots and a quorum"
        ))),
    }
}

pub(crate) fn require_open(view: &ClusterView, db: usize) -> Result<(), CommandError> {
    match view.routing.is_closed(db) {
        true => Err(refusal_error(Refusal::DatabaseChanging(db))),
        false => Ok(()),
    }
}
