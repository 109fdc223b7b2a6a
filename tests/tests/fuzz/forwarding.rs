//! The messages and receipts of the endpoint: their released encoding, and damaged copies of it.

use almandine_cluster::replication_ids::Id;
use almandine_cluster::slot::Slot;
use almandine_forwarding::receipts::{Lookup, Receipts, Section};
use almandine_forwarding::state::{
    Changes, Credentials, Options, Queue, Restore, Subscription, SubscriptionChange, Tracker,
    TransactionChange, Watch,
};
use almandine_forwarding::wire::{
    Access, Answer, Attach, Batch, End, Event, Extras, Hello, Identity, Login, Mode, Obstacle,
    Outcome, Position, REVISION_QUERY, Request, Response, Resume, SessionKey, Status, Supplement,
    decode_all, encode,
};

use crate::allocations::peak_of;
use crate::frames::damaged;
use crate::{FuzzRng, inputs};

const KEY: SessionKey = SessionKey {
    origin: 1,
    client: 2,
};
const GOLDEN: [&[u8]; 3] = [
    include_bytes!("../../data/golden/endpoint-11/requests.msgpack"),
    include_bytes!("../../data/golden/endpoint-11/responses.msgpack"),
    include_bytes!("../../data/golden/endpoint-11/receipt"),
];
const GOLDEN_2: [&[u8]; 2] = [
    include_bytes!("../../data/golden/endpoint-revision-2/requests.msgpack"),
    include_bytes!("../../data/golden/endpoint-revision-2/responses.msgpack"),
];

fn options() -> Options {
    Options {
        db: 3,
        name: b"shop".to_vec(),
        tracker: Some(Tracker {
            redirect: Some(4),
            no_loop: true,
            prefixes: vec![b"p".to_vec()],
        }),
        watch: Some(Watch {
            sequence: 5,
            request: 1,
            slot: Slot::of(b"a"),
        }),
        ..Options::default()
    }
}

fn outcome() -> Outcome {
    let changes = Changes {
        options: Some(options()),
        credentials: Some(Credentials::Anonymous),
        transaction: Some(TransactionChange::Started(Queue::default())),
        subscriptions: vec![SubscriptionChange::Added(Subscription::Pattern(
            b"n*".to_vec(),
        ))],
    };
    Outcome {
        count: 1,
        replies: b":1\r\n".to_vec(),
        ends: vec![4],
        changes: Some(Box::new(changes)),
    }
}

fn history() -> Id {
    "ab".repeat(20).parse().expect("an ID")
}

fn requests() -> Vec<Request> {
    let identity = Identity {
        key: KEY,
        peer: "10.0.0.1:50000".to_owned(),
        local: "10.0.0.2:6380".to_owned(),
        fd: 9,
        created_ms: 1000,
        tls: Some(vec!["shop".to_owned()]),
    };
    let written = Some(Position {
        history: history(),
        offset: 7,
    });
    let restore = Restore {
        options: options(),
        credentials: Credentials::Password {
            user: b"shop".to_vec(),
            sha256: "00".repeat(32),
        },
        transaction: Some(Queue {
            requests: b"PING\r\n".to_vec(),
            is_aborted: true,
        }),
        subscriptions: Some(vec![Subscription::Channel(b"news".to_vec())]),
    };
    let extras = Extras {
        restore: Some(restore),
        doubt: Some(6),
        resume: Some(Resume {
            waited_ms: 10,
            streams: vec![(1, 2)],
        }),
        ..Extras::default()
    };
    let batch = |mode, extras| {
        Request::Batch(
            1,
            Batch {
                sequence: 8,
                epoch: 2,
                mode,
                requests: "INCR a\r\n".into(),
                extras,
            },
        )
    };
    vec![
        Request::Hello(Hello {
            worker: 0,
            origin: 1,
            generation: 1,
        }),
        Request::Probe,
        Request::Attach(
            1,
            Box::new(Attach {
                identity,
                written,
                heard: None,
                quiet_from: None,
            }),
        ),
        batch(Mode::Serial, None),
        batch(Mode::Whole(3), Some(Box::new(extras))),
        Request::Interrupt(1),
        Request::Detach(1),
    ]
}

fn responses() -> Vec<Response> {
    let shard = "cd".repeat(20).parse().expect("an ID");
    let ends = [
        End::Continue,
        End::Declined("TRYAGAIN".to_owned()),
        End::Ask(Slot::of(b"a"), shard),
    ];
    let answers = ends.map(|end| {
        Event::Answer(Answer {
            outcome: outcome(),
            end,
            offset: 9,
            has_written: true,
            access: Access::Full,
        })
    });
    let events = [
        Event::Attached(history()),
        Event::Push(9, "+x\r\n".into()),
        Event::Blocked(vec![(1, 2)]),
        Event::Dropped,
    ];
    let status = Response::Status(Some(Status {
        shard,
        epoch: 2,
        answered: 5,
    }));
    let events = answers
        .into_iter()
        .chain(events)
        .map(|event| Response::Event(1, event));
    events.chain([status]).collect()
}

#[test]
fn cluster_version_11_keeps_its_bytes() {
    let mut encoded = [Vec::new(), Vec::new(), Vec::new()];
    requests().iter().for_each(|it| encode(it, &mut encoded[0]));
    responses()
        .iter()
        .for_each(|it| encode(it, &mut encoded[1]));
    Section {
        first: 0,
        outcome: Some(outcome()),
    }
    .encode(KEY, 8, 6, &mut encoded[2]);
    assert_eq!(encoded, GOLDEN);
    assert_eq!(decode_all::<Request>(GOLDEN[0]).ok(), Some(requests()));
    assert_eq!(decode_all::<Response>(GOLDEN[1]).ok(), Some(responses()));
    let mut receipts = Receipts::default();
    receipts.insert(GOLDEN[2]);
    assert_eq!(receipts.find(KEY, 8, 0), Lookup::Found(outcome()));
}

fn revision_2() -> (Vec<Request>, Vec<Response>) {
    let supplement = Supplement {
        login: Login::Held,
        scripts: vec![b"return 1".to_vec().into()],
        required_scripts: vec![b"ab".repeat(20).into()],
        refuses_scripts: true,
        subscriptions: vec![SubscriptionChange::Cleared],
    };
    let extras = Extras {
        supplement: Some(supplement),
        ..Extras::default()
    };
    let batch = Batch {
        sequence: 8,
        epoch: 2,
        mode: Mode::Serial,
        requests: "PING\r\n".into(),
        extras: Some(Box::new(extras)),
    };
    let responses = vec![
        Response::Revision(2),
        Response::Multicast(vec![1, 2], 9, "+x\r\n".into()),
        Response::Event(1, Event::Busy),
        Response::Event(
            1,
            Event::Answer(Answer {
                outcome: Outcome::default(),
                end: End::Refused,
                offset: 9,
                has_written: false,
                access: Access::None,
            }),
        ),
        Response::Event(1, Event::Unconfirmed(Obstacle::Replicas)),
        Response::Event(1, Event::Unconfirmed(Obstacle::FullDisk)),
    ];
    (vec![REVISION_QUERY, Request::Batch(1, batch)], responses)
}

#[test]
fn revision_2_keeps_its_bytes() {
    let (requests, responses) = revision_2();
    let mut encoded = [Vec::new(), Vec::new()];
    requests.iter().for_each(|it| encode(it, &mut encoded[0]));
    responses.iter().for_each(|it| encode(it, &mut encoded[1]));
    assert_eq!(encoded, GOLDEN_2);
    assert_eq!(decode_all(GOLDEN_2[0]).ok(), Some(requests));
    assert_eq!(decode_all(GOLDEN_2[1]).ok(), Some(responses));
}

#[test]
fn damaged_messages_and_receipts_cause_no_panic_and_no_large_allocation() {
    for seed in inputs(20_000) {
        let mut rng = FuzzRng::new(seed);
        let [requests, responses, receipt] = GOLDEN.map(|bytes| damaged(bytes, &mut rng));
        let newer = GOLDEN_2.map(|bytes| damaged(bytes, &mut rng));
        let peak = peak_of(|| {
            drop(decode_all::<Request>(&newer[0]));
            drop(decode_all::<Response>(&newer[1]));
            drop(decode_all::<Request>(&requests));
            drop(decode_all::<Response>(&responses));
            let mut receipts = Receipts::default();
            receipts.insert(&receipt);
            drop(receipts.find(KEY, 8, 0));
        });
        // Serde reserves at most 1 MiB for each level of a sequence whose length it has not verified.
        assert!(peak < 4 << 20, "seed {seed}: {peak} bytes");
    }
}

#[test]
fn a_forgotten_receipt_never_proves_that_a_batch_has_not_run() {
    let mut receipts = Receipts::default();
    receipts.restart(Some(0));
    assert_eq!(receipts.find(KEY, 8, 0), Lookup::NotRun);
    receipts.insert(GOLDEN[2]);
    assert_eq!(receipts.find(KEY, 9, 0), Lookup::NotRun);
    (1..=4).for_each(|minute| receipts.expire(minute * 60_000));
    assert_eq!(receipts.find(KEY, 8, 6), Lookup::Unknown);
    assert_eq!(receipts.find(KEY, 9, 7), Lookup::NotRun);
    // A snapshot holds no receipts.
    receipts.restart(Some(100));
    assert_eq!(receipts.find(KEY, 9, 7), Lookup::Unknown);
}

#[test]
fn the_field_of_revision_3_keeps_its_bytes() {
    let mut requests = requests();
    requests.retain_mut(|request| match request {
        Request::Attach(_, attach) => {
            (attach.heard, attach.quiet_from) = (attach.written, Some(5));
            true
        }
        _ => false,
    });
    let golden = include_bytes!("../../data/golden/endpoint-revision-3.msgpack");
    let mut encoded = Vec::new();
    requests.iter().for_each(|it| encode(it, &mut encoded));
    assert_eq!(encoded, golden);
    assert_eq!(decode_all(golden).ok(), Some(requests));
}
