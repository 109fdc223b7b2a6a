use std::fs;
use std::sync::mpsc::{Receiver, Sender, channel};

use actix::{Addr, Arbiter, System};

use super::*;
use crate::actors::exit_guard::{Child, ChildExited, Exit};

/// Forwards the actor's messages to the test.
struct Collector {
    persisted: Sender<u64>,
    exited: Sender<ChildExited>,
}

impl Actor for Collector {
    type Context = Context<Self>;
}

impl Handler<Persisted> for Collector {
    type Result = ();

    fn handle(&mut self, Persisted { number }: Persisted, _: &mut Context<Self>) {
        self.persisted.send(number).unwrap();
    }
}

impl Handler<ChildExited> for Collector {
    type Result = ();

    fn handle(&mut self, exited: ChildExited, _: &mut Context<Self>) {
        self.exited.send(exited).unwrap();
    }
}

/// The temporary directory and the reports of the actor under test.
struct Fixture {
    dir: std::path::PathBuf,
    persisted: Receiver<u64>,
    exited: Receiver<ChildExited>,
}

impl Fixture {
    /// Runs a test with the actor on a dedicated thread, as in a node.
    fn run(name: &str, test: impl FnOnce(&Fixture, Addr<MetaStoreActor>)) {
        let name = format!("almandine-meta-store-actor-{name}-{}", std::process::id());
        let dir = std::env::temp_dir().join(name);
        fs::create_dir_all(&dir).unwrap();
        let store = MetaStore::open_with_reserved_space(&dir.join("cluster.db"), 1 << 16).unwrap();
        let (persisted_tx, persisted) = channel();
        let (exited_tx, exited) = channel();
        let fixture = Fixture {
            dir,
            persisted,
            exited,
        };
        let _system = System::new();
        let (arbiter, collector_thread) = (Arbiter::new(), Arbiter::new());
        let collector = Collector::start_in_arbiter(&collector_thread.handle(), |_| Collector {
            persisted: persisted_tx,
            exited: exited_tx,
        });
        let exit_guard = ExitGuard::new(Child::MetaStore, collector.clone().recipient());
        let actor = MetaStoreActor::new(store, collector.recipient(), exit_guard);
        let addr = MetaStoreActor::start_in_arbiter(&arbiter.handle(), |_| actor);
        test(&fixture, addr);
        arbiter.stop();
        collector_thread.stop();
        fs::remove_dir_all(&fixture.dir).unwrap();
    }
}

fn commit(number: u64) -> Commit {
    Commit {
        number,
        changes: vec![(
            format!("k{}", number % 5).into_bytes(),
            Some(number.to_string().into_bytes()),
        )],
        are_independent: number.is_multiple_of(2),
    }
}

#[test]
fn persists_and_acknowledges_commits_in_order() {
    Fixture::run("order", |fixture, addr| {
        for number in 1..=500 {
            addr.do_send(commit(number));
        }
        let acks: Vec<u64> = fixture.persisted.iter().take(500).collect();
        assert!(acks.iter().copied().eq(1..=500));
        drop(addr);
        let exited = fixture.exited.recv().unwrap();
        assert_eq!(
            (exited.child, exited.exit),
            (Child::MetaStore, Exit::Stopped)
        );
        let values = MetaStore::open(&fixture.dir.join("cluster.db"))
            .unwrap()
            .load()
            .unwrap();
        assert_eq!(values[&b"k0"[..]], b"500");
        assert_eq!(values.len(), 5);
    });
}

#[test]
fn exports_config_file() {
    Fixture::run("export", |fixture, addr| {
        let path = fixture.dir.join("nodes.conf");
        addr.do_send(commit(1));
        addr.do_send(Export {
            path: path.clone(),
            text: "one node\n".to_owned(),
            stamp: b"first run".to_vec(),
        });
        assert_eq!(fixture.persisted.recv(), Ok(1));
        addr.do_send(commit(2));
        assert_eq!(fixture.persisted.recv(), Ok(2));
        assert_eq!(fs::read_to_string(&path).unwrap(), "one node\n");
    });
}

/// A panic in the metadata store must reach the parent, which stops the node.
#[test]
fn reports_panic_to_parent() {
    Fixture::run("bug", |fixture, addr| {
        addr.do_send(commit(2));
        assert_eq!(fixture.persisted.recv(), Ok(2));
        addr.do_send(Commit {
            number: 3,
            // The store reserves this key for itself and panics if a commit changes it.
            changes: vec![(b"\0format".to_vec(), None)],
            are_independent: false,
        });
        let exited = fixture.exited.recv().unwrap();
        assert_eq!(
            (exited.child, exited.exit),
            (Child::MetaStore, Exit::Panicked)
        );
    });
}
