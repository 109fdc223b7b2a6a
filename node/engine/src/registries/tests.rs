//! Changes of keys whose timing a comparison with Redis cannot control, or where Redis differs.

use std::sync::Arc;

use almandine_catalog::events::Class;
use almandine_datatypes::Changes;
use almandine_datatypes::Origin;
use almandine_storage::{Databases, Layout, List};

use super::ClientRegistries;
use super::tracking::Options;
use super::watch::KeyState;
use crate::clients::{Client, Clients};

/// Returns two databases. The first has the key `k`, which expires at 100.
fn databases() -> Databases {
    let mut dbs = Databases::new(2, Layout::ByHash, 1);
    dbs[0].get_or_create::<List>(b"k").expect("the key is new");
    dbs[0].set_expire_at(b"k", Some(100));
    dbs
}

#[test]
fn expiry_after_watch_aborts_even_if_the_key_is_kept() {
    let (mut registries, dbs) = (ClientRegistries::default(), databases());
    let watches = &mut registries.watches;
    watches.watch(1, 0, b"k", KeyState::of(&dbs[0], b"k", 50));
    assert!(!watches.has_expired(1, &dbs, 99));
    assert!(watches.has_expired(1, &dbs, 100));
    watches.replace_db(0, |_| KeyState::Missing);
    assert!(watches.unwatch(1));
}

#[test]
fn noloop_does_not_hide_an_eviction() {
    let (mut registries, dbs) = (ClientRegistries::default(), databases());
    let client = Arc::new(Client::internal());
    client.profile().resp = 3;
    registries.tracking.enable(
        &client,
        Options {
            no_loop: true,
            ..Options::default()
        },
    );
    registries.tracking.track(client.id, b"written");
    registries.tracking.track(client.id, b"evicted");
    registries.outgoing.set_current_client(Some(client.id));
    let mut changes = Changes::default();
    changes.start_batch(Class::empty(), true);
    changes.touch(0, b"written");
    changes.removed(0, b"evicted", Class::EVICTED, "evicted");
    registries.signal_touched_keys(&mut changes, Origin::Local, &dbs, &Clients::default());
    assert_eq!(
        registries.outgoing.current_messages(),
        b">2\r\n$10\r\ninvalidate\r\n*1\r\n$7\r\nevicted\r\n"
    );
}

#[test]
fn local_ttl_moves_with_its_database_and_ends_with_a_replicated_write() {
    let (mut registries, dbs) = (ClientRegistries::default(), databases());
    let ttls = &mut registries.local_ttls;
    ttls.is_recording = true;
    ttls.changed(&dbs, 0, b"k");
    ttls.swap(0, 1);
    assert_eq!(ttls.pop_expired(0, 100), None);
    assert_eq!(ttls.pop_expired(1, 99), None);
    assert_eq!(ttls.pop_expired(1, 100).as_deref(), Some(b"k".as_slice()));

    ttls.changed(&dbs, 0, b"k");
    ttls.is_recording = false;
    ttls.changed(&dbs, 0, b"k");
    assert!(ttls.is_empty());
}
