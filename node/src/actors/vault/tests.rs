use std::fs;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use actix::{Addr, Arbiter, System};

use super::*;
use crate::actors::exit_guard::{Child, ChildExited, Exit};

/// Forwards the actor's messages to the test.
struct Ear {
    persisted: Sender<u64>,
    exited: Sender<ChildExited>,
}

impl Actor for Ear {
    type Context = Context<Self>;
}

impl Handler<Persisted> for Ear {
    type Result = ();

    fn handle(&mut self, Persisted { number }: Persisted, _: &mut Context<Self>) {
        self.persisted.send(number).unwrap();
    }
}

impl Handler<ChildExited> for Ear {
    type Result = ();

    fn handle(&mut self, exited: ChildExited, _: &mut Context<Self>) {
        self.exited.send(exited).unwrap();
    }
}

/// The temporary directory and the reports of the actor under test.
struct Stage {
    dir: std::path::PathBuf,
    persisted: Receiver<u64>,
    exited: Receiver<ChildExited>,
}

impl Stage {
    /// Runs a test with the actor on a dedicated thread, as in a node.
    fn play(name: &str, play: impl FnOnce(&Stage, Addr<VaultActor>)) {
        let name = format!("almandine-vault-actor-{name}-{}", std::process::id());
        let dir = std::env::temp_dir().join(name);
        fs::create_dir_all(&dir).unwrap();
        let vault = Vault::open_with_ballast(&dir.join("cluster.db"), 1 << 16).unwrap();
        let (persisted_tx, persisted) = channel();
        let (exited_tx, exited) = channel();
        let stage = Stage {
            dir,
            persisted,
            exited,
        };
        let _system = System::new();
        let (arbiter, ears) = (Arbiter::new(), Arbiter::new());
        let ear = Ear::start_in_arbiter(&ears.handle(), |_| Ear {
            persisted: persisted_tx,
            exited: exited_tx,
        });
        let exit_guard = ExitGuard::new(Child::Vault, ear.clone().recipient());
        let actor = VaultActor::new(vault, ear.recipient(), exit_guard);
        let addr = VaultActor::start_in_arbiter(&arbiter.handle(), |_| actor);
        play(&stage, addr);
        arbiter.stop();
        ears.stop();
        fs::remove_dir_all(&stage.dir).unwrap();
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
fn every_commit_is_answered_in_order_and_is_there_afterwards() {
    Stage::play("order", |stage, addr| {
        for number in 1..=500 {
            addr.do_send(commit(number));
        }
        let answers: Vec<u64> = stage.persisted.iter().take(500).collect();
        assert!(answers.iter().copied().eq(1..=500));
        drop(addr);
        let exited = stage.exited.recv().unwrap();
        assert_eq!((exited.child, exited.exit), (Child::Vault, Exit::Stopped));
        let values = Vault::open(&stage.dir.join("cluster.db"))
            .unwrap()
            .load()
            .unwrap();
        assert_eq!(values[&b"k0"[..]], b"500");
        assert_eq!(values.len(), 5);
    });
}

#[test]
fn the_readable_copy_is_written() {
    Stage::play("export", |stage, addr| {
        let path = stage.dir.join("nodes.conf");
        addr.do_send(commit(1));
        addr.do_send(Export {
            path: path.clone(),
            text: "one node\n".to_owned(),
        });
        assert_eq!(stage.persisted.recv(), Ok(1));
        while !path.exists() {
            thread::yield_now();
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "one node\n");
    });
}

/// A panic in the metadata store must reach the parent, which stops the node.
#[test]
fn commits_out_of_order_are_a_bug_that_the_parent_hears_of() {
    Stage::play("bug", |stage, addr| {
        addr.do_send(commit(2));
        assert_eq!(stage.persisted.recv(), Ok(2));
        addr.do_send(Commit {
            number: 3,
            changes: vec![(b"\0format".to_vec(), None)],
            are_independent: false,
        });
        let exited = stage.exited.recv().unwrap();
        assert_eq!((exited.child, exited.exit), (Child::Vault, Exit::Panicked));
    });
}
