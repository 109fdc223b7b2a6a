//! What a standby may claim while a Redis or Valkey cluster moves slots. [`World::check`] runs after every request.

use std::panic::{AssertUnwindSafe, catch_unwind};

use almandine_cluster::site::foreign::Fence;
use almandine_cluster::topology::{Change, SettingKind, SiteChange};
use almandine_link::mirror::{AHEAD_MAX, Effect, Progress, awaits_acks};
use almandine_storage::Rng;

use crate::script::{Product, SHARDS, slot_of};
use crate::standby::{World, follow, shard_id};

/// Two of these hash tags are in each shard. `b` is in the first.
const TAGS: [&str; 6] = ["b", "f", "c", "g", "a", "d"];

fn world() -> (World, usize) {
    let world = World::synced(Product::Redis, &["{b}1", "{b}2", "{c}1"]);
    let first = world.mirror_of(0);
    (world, first)
}

fn has_b(world: &World, shard: usize) -> bool {
    world.complete_slots(shard).contains(slot_of("b"))
}

#[test]
fn a_deletion_waits_until_another_shard_has_the_slot() {
    let (mut world, first) = world();
    world.source.move_atomically(slot_of("b"), 1);
    (0..30).for_each(|_| world.round(|shard| shard == first));
    assert!(matches!(world.shards[first].progress, Progress::Held(_)));
    assert!(has_b(&world, first));
    world.settle();
}

#[test]
fn a_slot_that_has_left_and_returned_is_kept_until_its_return_has_arrived() {
    let (mut world, first) = world();
    world.source.move_atomically(slot_of("b"), 1);
    let departure = world.source.shards[0].stream.len()
        - 2 * "*3\r\n$3\r\nSET\r\n$4\r\n{b}1\r\n$1\r\nv\r\n".len();
    world.source.move_atomically(slot_of("b"), 0);
    world.replicate(first, departure, usize::MAX);
    for _ in 0..5 {
        world.poll(first);
        world.replicate(first, 0, usize::MAX);
    }
    assert!(has_b(&world, first) && world.shards[first].keys.len() == 2);
    world.settle();
}

#[test]
fn a_returned_slot_is_given_up_before_its_keys_are_deleted() {
    let (mut world, first) = world();
    world.source.move_atomically(slot_of("b"), 1);
    world.source.move_atomically(slot_of("b"), 0);
    while world.shards[first].keys.len() == 2 {
        world.poll(first);
        world.commit(usize::MAX);
        world.replicate(first, usize::MAX, 1);
    }
    assert!(!has_b(&world, first));
    world.settle();
}

/// Lets the first shard apply a deletion while it is too far behind to read ahead.
fn delete_far_behind(world: &mut World, first: usize) {
    world.backlog = 2 * AHEAD_MAX as u64;
    for _ in 0..4 {
        world.replicate(first, usize::MAX, 1);
        world.poll(first);
        world.commit(usize::MAX);
    }
}

#[test]
fn a_shard_that_is_far_behind_keeps_its_slots_through_a_clients_deletion() {
    let (mut world, first) = world();
    world.owed.remove("{b}1");
    world.source.delete("{b}1");
    delete_far_behind(&mut world, first);
    assert!(has_b(&world, first) && world.shards[first].keys.len() == 1);
}

#[test]
fn a_shard_that_is_far_behind_notices_an_undone_migration() {
    let (mut world, first) = world();
    world.source.open_slot(slot_of("b"), 1);
    world.source.migrate(slot_of("b"), 0, 1, 1);
    world.source.close_slot(slot_of("b"), true);
    delete_far_behind(&mut world, first);
    assert!(world.complete_slots(first).is_empty());
}

#[test]
fn a_deletion_inside_a_transaction_does_not_hold_a_quiet_stream() {
    let (mut world, first) = world();
    world.owed.remove("{b}1");
    world.source.shards[0].emit("MULTI");
    world.source.delete("{b}1");
    world.source.shards[0].emit("EXEC");
    (0..2).for_each(|_| world.round(|_| true));
    assert_eq!(world.shards[first].progress, Progress::Open);
    assert!(has_b(&world, first) && world.shards[first].keys.len() == 1);
}

#[test]
fn a_deletion_waits_for_a_claim_that_is_on_its_way_into_the_log() {
    let (mut world, _) = world();
    let second = world.mirror_of(1);
    world.source.move_atomically(slot_of("b"), 1);
    world.replicate(second, usize::MAX, usize::MAX);
    world.poll(second);
    world.source.move_atomically(slot_of("b"), 2);
    for _ in 0..5 {
        world.replicate(second, usize::MAX, usize::MAX);
        world.poll(second);
    }
    world.commit(usize::MAX);
    assert!(has_b(&world, second) && world.shards[second].keys.contains("{b}1"));
    world.settle();
}

#[test]
fn a_held_stream_is_acknowledged() {
    let (mut world, first) = world();
    world.source.move_atomically(slot_of("b"), 1);
    world.replicate(first, usize::MAX, usize::MAX);
    let acknowledgement = Effect::Acknowledge(world.source.shards[0].offset());
    assert!(world.shards[first].effects.contains(&acknowledgement));
}

#[test]
fn shards_that_exchange_slots_key_by_key_do_not_wait_for_each_other_forever() {
    let (mut world, _) = world();
    for (tag, from, to) in [("b", 0, 1), ("c", 1, 0)] {
        world.source.open_slot(slot_of(tag), to);
        world.source.migrate(slot_of(tag), from, to, 1);
    }
    for tag in ["b", "c"] {
        world.source.close_slot(slot_of(tag), false);
    }
    world.settle();
}

#[test]
fn the_users_are_copied_before_the_copy_is_complete() {
    let mut world = World::new(Product::Redis);
    world.users = vec![b"user app on nopass +get".to_vec()];
    while world
        .topology
        .site()
        .is_none_or(|site| site.require_synced_slots().is_err())
    {
        for shard in 0..SHARDS {
            world.replicate(shard, usize::MAX, usize::MAX);
            world.poll(shard);
        }
        world.now_ms += 100;
        world.commit(1);
    }
    assert!(
        world
            .topology
            .settings()
            .get(&SettingKind::User.key(b"app"))
            .is_some()
    );
}

#[test]
fn replicas_acknowledge_at_once_during_a_switch_and_a_detach_remembers_what_to_unfence() {
    let (mut world, first) = world();
    assert!(!awaits_acks(&world.topology));
    world.propose(SiteChange::StartSwitch { number: 1 });
    world.commit(usize::MAX);
    assert!(awaits_acks(&world.topology));
    let reason = String::new();
    world.propose(SiteChange::AbortSwitch { number: 1, reason });
    world.commit(usize::MAX);
    let fence = Fence::needed(world.topology.site().unwrap()).unwrap();
    assert_eq!(fence.applied_to(Fence::Raised(1).applied_to(2)), 2);
    world.propose(SiteChange::Detach);
    world.commit(usize::MAX);
    let site = world.topology.last_site().unwrap();
    assert_eq!(site.counterpart(shard_id(first as u8 + 1)).len(), 2);
}

#[test]
fn a_promotion_treats_an_unfinished_import_as_keys_to_quarantine() {
    let (mut world, _) = world();
    let target = world.mirror_of(1);
    world.source.open_slot(slot_of("b"), 1);
    world.source.migrate(slot_of("b"), 0, 1, 1);
    world.round(|shard| shard == target);
    world.propose(SiteChange::Promote { is_forced: false });
    world.commit(usize::MAX);
    assert!(world.topology.site().is_none() && world.shards[target].keys.contains("{b}1"));
    let hidden = world
        .topology
        .migrations()
        .copied_slots(shard_id(target as u8 + 1));
    assert!(hidden.is_some_and(|slots| slots.contains(slot_of("b"))));
}

#[test]
fn a_failover_at_the_source_is_followed_unless_it_loses_old_writes() {
    for (rounds, is_refusing) in [(2, false), (20, true)] {
        let (mut world, first) = world();
        world.source.set("{b}late");
        (0..rounds).for_each(|_| world.round(|_| true));
        world.owed.retain(|key| is_refusing || key != "{b}late");
        world.source.fail_over(0, Some("{b}late"));
        (0..40).for_each(|_| world.round(|_| true));
        assert_eq!(world.shards[first].is_refusing, is_refusing);
        assert_eq!(world.shards[first].keys.contains("{b}late"), is_refusing);
        world.owed.clear();
        world.propose(follow());
        world.settle();
    }
}

#[test]
fn a_standby_that_has_restarted_cannot_tell_the_age_of_lost_writes_and_keeps_them() {
    let (mut world, first) = world();
    world.source.set("{b}late");
    world.round(|_| true);
    world.restart(first);
    world.source.fail_over(0, Some("{b}late"));
    (0..40).for_each(|_| world.round(|_| true));
    assert!(world.shards[first].is_refusing);
}

#[test]
fn a_new_standby_can_tell_the_age_only_of_writes_since_its_first_contact() {
    for (is_before_contact, is_refusing) in [(true, true), (false, false)] {
        let mut world = World::new(Product::Redis);
        if is_before_contact {
            world.source.set("{b}late");
        }
        // The standby polls the source, but has not started its first sync.
        (0..5).for_each(|_| world.round(|_| false));
        if !is_before_contact {
            world.source.set("{b}late");
        }
        world.settle();
        world.owed.retain(|key| is_refusing || key != "{b}late");
        world.source.fail_over(0, Some("{b}late"));
        (0..40).for_each(|_| world.round(|_| true));
        let first = &world.shards[world.mirror_of(0)];
        assert_eq!(first.is_refusing, is_refusing);
        assert_eq!(first.keys.contains("{b}late"), is_refusing);
    }
}

fn change_source(world: &mut World, rng: &mut Rng, step: usize) {
    let tag = TAGS[rng.below(TAGS.len())];
    let (slot, source) = (slot_of(tag), &mut world.source);
    let owner = source.owner(slot);
    let other = (owner + 1 + rng.below(SHARDS - 1)) % SHARDS;
    let is_stable = source.shards.iter().all(|it| it.migrating.is_empty());
    let key = format!("{{{tag}}}{step}");
    match (rng.below(12), source.target(slot)) {
        (0..3, _) => source.set(&key),
        (3, _) => {
            if let Some(key) = source.shards[owner].keys_in(slot).pop() {
                source.delete(&key);
                world.owed.remove(&key);
            }
        }
        (4..7, None) => source.move_atomically(slot, other),
        (7, None) => source.open_slot(slot, other),
        (4..7, Some(target)) => source.migrate(slot, owner, target, 1),
        (7.., Some(_)) => source.close_slot(slot, rng.below(2) == 0),
        (8, None) if is_stable => source.fail_over(owner, None),
        (9, None) if is_stable => {
            source.set(&key);
            let mirror = world.mirror_of(owner);
            world.replicate(mirror, usize::MAX, usize::MAX);
            world.source.fail_over(owner, Some(&key));
            world.owed.remove(&key);
        }
        (10, None) if is_stable && rng.below(3) == 0 => source.restart(owner),
        _ => {}
    }
}

/// Returns how often a slot was given up.
fn follow_random_events(seed: u64) -> usize {
    let mut rng = Rng::new(seed);
    let keys = Vec::from_iter(
        TAGS.iter()
            .flat_map(|tag| ["x", "y"].map(|it| format!("{{{tag}}}{it}"))),
    );
    let product = [Product::Redis, Product::Valkey][rng.below(2)];
    let mut world = World::synced(product, &Vec::from_iter(keys.iter().map(String::as_str)));
    let (pace, mut releases) = (3 + rng.below(30), 0);
    for step in 0..400 {
        let shard = rng.below(SHARDS);
        world.now_ms += [1, 20, 200, 200, 2000][rng.below(5)];
        match rng.below(40) {
            _ if rng.below(pace) == 0 => change_source(&mut world, &mut rng, step),
            0 => world.disconnect(shard),
            1 if rng.below(4) == 0 => world.restart(shard),
            2 if world.shards[shard].is_refusing => world.propose(follow()),
            1..14 => world.poll(shard),
            14..22 => {
                let is_release = |it: &Change| matches!(it, Change::Site { change, .. } if matches!(**change, SiteChange::Release { .. }));
                releases += usize::from(world.proposals.front().is_some_and(is_release));
                world.commit(1 + rng.below(3));
            }
            _ => world.replicate(shard, [30, 300, usize::MAX][rng.below(3)], 1 + rng.below(8)),
        }
        world.check();
    }
    for slot in TAGS.map(slot_of) {
        if world.source.target(slot).is_some() {
            world.source.close_slot(slot, false);
        }
    }
    for _ in 0..3 {
        world.round(|_| true);
        world.propose(follow());
    }
    world.settle();
    releases
}

#[test]
fn every_complete_slot_has_all_its_keys_after_every_event() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first: u64 = number("TEST_SEED", 1000);
    let mut releases = 0;
    for seed in (0..number("TEST_RUNS", 200)).map(|run| first.wrapping_add(run)) {
        let result = catch_unwind(AssertUnwindSafe(|| follow_random_events(seed)));
        releases += result.unwrap_or_else(|_| panic!("TEST_SEED={seed}"));
    }
    assert!(releases > 0, "no slot was ever at risk");
}
