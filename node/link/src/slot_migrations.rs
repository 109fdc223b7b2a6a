//! Recognizes slot migrations in the stream of a Redis or Valkey cluster, where they look like ordinary writes.

use almandine_catalog::Args;
use almandine_catalog::stream::{Next, RequestSplitter};
use almandine_cluster::slot::{Slot, SlotSet};

/// Whether the request may remove keys that have moved to another shard.
pub(super) fn is_deletion(args: Args<'_>) -> bool {
    deletes_keys(args) || deletes_slots(args)
}

fn deletes_keys(args: Args<'_>) -> bool {
    args.is(0, "del") || args.is(0, "unlink")
}

fn deletes_slots(args: Args<'_>) -> bool {
    args.is(0, "trimslots") || (args.is(0, "cluster") && args.is(1, "flushslot"))
}

/// Finds at least the slots that a part of the stream deletes and then imports again.
#[derive(Default)]
pub(super) struct Moves {
    splitter: RequestSplitter,
    deleted: SlotSet,
    pub(super) returned: SlotSet,
}

impl Moves {
    pub(super) fn read(&mut self, piece: &[u8]) {
        let mut splitter = std::mem::take(&mut self.splitter);
        let parsed = splitter.add(piece, |args, _| {
            self.note(args);
            Ok(Next::Continue)
        });
        match parsed {
            Ok(_) => self.splitter = splitter,
            Err(_) => self.returned = SlotSet::full(),
        }
    }

    fn note(&mut self, args: Args<'_>) {
        if deletes_keys(args) {
            for key in args.from(1) {
                self.deleted.insert(Slot::of(key));
            }
        } else if deletes_slots(args) {
            self.deleted = SlotSet::full();
        } else if args.is(0, "cluster") && args.is(1, "syncslots") {
            let imported = imported_slots(args).unwrap_or_else(SlotSet::full);
            self.returned
                .union_with(&self.deleted.intersection(&imported));
        } else if args.is(0, "restore-asking")
            && let Some(slot) = args.get(1).map(Slot::of)
            && self.deleted.contains(slot)
        {
            self.returned.insert(slot);
        }
    }
}

/// Returns the slots whose atomic import a CLUSTER SYNCSLOTS announces, or `None` if its format is unknown.
fn imported_slots(args: Args<'_>) -> Option<SlotSet> {
    let word = |at| str::from_utf8(args.get(at)?).ok();
    let mut ranges = Vec::new();
    if args.is(2, "establish") {
        // Valkey: ESTABLISH ... SLOTSRANGE first last [first last ...]
        let start = (3..args.len()).find(|&at| args.is(at, "slotsrange"))?;
        for at in (start + 1..args.len()).step_by(2) {
            ranges.push(format!("{}-{}", word(at)?, word(at + 1)?));
        }
    } else if args.is(2, "conf") && args.is(3, "asm-task") {
        // Redis: CONF ASM-TASK id:source:target:operation:state:ranges
        match Vec::from_iter(word(4)?.split(':'))[..] {
            [_, _, _, "migrate", ..] => {}
            [_, _, _, "import", _, list] => ranges.extend(list.split(' ').map(str::to_owned)),
            _ => return None,
        }
    }
    let ranges: Option<Vec<_>> = ranges.iter().map(|it| Slot::parse_range(it)).collect();
    Some(ranges?.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use almandine_protocol::write_request;
    use almandine_storage::Rng;

    use super::*;

    fn returned_slots(stream: &[u8], piece_size: usize) -> SlotSet {
        let mut moves = Moves::default();
        stream.chunks(piece_size).for_each(|it| moves.read(it));
        moves.returned
    }

    fn encode(lines: &str) -> Vec<u8> {
        let mut stream = Vec::new();
        for line in lines.split(';') {
            let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
            write_request(words.into_iter(), &mut stream);
        }
        stream
    }

    #[test]
    fn an_import_with_damaged_ranges_covers_all_slots() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let first = rng.below(16_384);
            let last = first + rng.below(16_384 - first);
            let damage = ["", "", "x", "-", "999999", ":"][rng.below(6)];
            let notice = match rng.below(2) {
                0 => format!("ESTABLISH SLOTSRANGE {first} {last}"),
                _ => format!("CONF ASM-TASK i:s:t:import:none:{first}-{last}"),
            };
            let stream = encode(&format!("TRIMSLOTS;CLUSTER SYNCSLOTS {notice}{damage}"));
            let returned = returned_slots(&stream, 1 + rng.below(50));
            let expected = if damage.is_empty() {
                first..=last
            } else {
                0..=16_383
            };
            assert!(
                returned.iter().map(|slot| slot.index()).eq(expected),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn only_an_import_after_a_deletion_counts_as_a_return() {
        let only_a = SlotSet::from_iter([Slot::of(b"a")]);
        let none = SlotSet::default();
        for (lines, expected) in [
            ("DEL b a;SET b 1;RESTORE-ASKING {a}x 0 v", &only_a),
            (
                "UNLINK a b;CLUSTER SYNCSLOTS ESTABLISH NAME n SLOTSRANGE 0 9 15000 16000",
                &only_a,
            ),
            (
                "TRIMSLOTS RANGES 1 0 16383;CLUSTER SYNCSLOTS CONF ASM-TASK i:s:t:import:none:15495-15495",
                &only_a,
            ),
            ("DEL a;CLUSTER SYNCSLOTS CONF ASM-TASK unknown", &only_a),
            (
                "DEL a;CLUSTER SYNCSLOTS CONF ASM-TASK i:s:t:migrate:none:0-16383",
                &none,
            ),
            (
                "RESTORE-ASKING a 0 v;DEL a;RESTORE a 0 v;CLUSTER SYNCSLOTS ACK",
                &none,
            ),
        ] {
            let stream = encode(lines);
            for size in 1..=stream.len() {
                let returned = returned_slots(&stream, size);
                assert_eq!(&returned, expected, "{lines} in pieces of {size}");
            }
        }
    }
}
