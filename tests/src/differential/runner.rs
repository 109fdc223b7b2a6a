//! Runs commands on both servers and compares their replies, batch by batch.
//!
//! The peer is the Redis or Valkey server that Almandine is compared with. A step is one request sent to both. The
//! "listener" is the connection that runs the subscription commands.

use super::compare;
use super::difference::{Difference, Divergence, truncate};
use super::generate::{CLIENTS, SUBSCRIBER, Step};
use super::grammar::Check;
use super::mode::Mode;
use super::side::Side;
use super::{events, state, tolerated};
use crate::process::{Identity, Server, StartError};
use crate::resp::{ClientError, Protocol, Value, encode_request};
use crate::transcript::words::join;

/// Maximum steps per pipeline. Their replies must fit in the socket buffers.
pub(super) const BATCH_STEPS: usize = 64;
/// Maximum bytes per pipeline, which is one server read. Valkey 9.1 does not read the rest after a blocking command
/// times out.
const BATCH_BYTES: usize = 16 * 1024;
/// Batches between comparisons of the subscribers' messages.
const MESSAGE_CHECK_INTERVAL: usize = 8;
/// A scan that needs more calls than this is considered endless.
const SCAN_CALLS_MAX: usize = 20_000;

/// Drives Almandine and a reference server in lockstep.
pub(super) struct Runner {
    pub(super) ours: Side,
    pub(super) theirs: Side,
    pub(super) peer: Identity,
    transactions: [Transaction; CLIENTS],
}

/// The commands that a client has queued since MULTI.
#[derive(Default)]
struct Transaction {
    is_open: bool,
    queued: Vec<Step>,
}

/// A result that fails with the first difference.
type Compared<T> = Result<T, Difference>;

impl Runner {
    pub(super) fn start(
        mode: Mode,
        peer: Server,
        listener: Protocol,
    ) -> Result<Runner, StartError> {
        let ours = Side::ours(mode, listener)?;
        let theirs = Side::peer(peer, listener)?;
        Ok(Runner {
            peer: theirs.identity(),
            ours,
            theirs,
            transactions: Default::default(),
        })
    }

    /// Resets both servers to an empty state.
    pub(super) fn reset(&mut self) -> Result<(), StartError> {
        self.transactions = Default::default();
        self.ours.reset()?;
        self.theirs.reset()?;
        let has_extra_events = self.peer.family == "redis" && self.peer.version >= (8, 10);
        for side in [&mut self.ours, &mut self.theirs] {
            if has_extra_events {
                side.enable_extra_events()?;
            }
        }
        Ok(())
    }

    /// Runs `steps` in batches of up to `batch_size`, stopping at the first difference. A batch size of 1 pinpoints the
    /// step.
    pub(super) fn run(&mut self, steps: &[Step], batch_size: usize) -> Result<(), Divergence> {
        let (mut done, mut unchecked) = (0, 0);
        while done < steps.len() {
            let length = batch_length(&steps[done..], batch_size);
            let batch = &steps[done..done + length];
            let client = batch[0].client;
            let result = match batch[0].check {
                _ if client == SUBSCRIBER => self.send_subscriber_batch(batch),
                Check::Scan => self.scan(&batch[0]),
                Check::Pop => self.pop(&batch[0]),
                Check::CrossRestore => self.exchange_dumps(&batch[0]),
                _ => self.batch(batch),
            };
            unchecked += 1;
            // Synchronize around subscription changes, so that both subscribers see the same messages.
            let is_subscriber = |step: &Step| step.client == SUBSCRIBER;
            let is_due = batch_size == 1
                || unchecked == MESSAGE_CHECK_INTERVAL
                || is_subscriber(&batch[0])
                || steps.get(done + length).is_none_or(is_subscriber);
            let result = result.and_then(|()| match is_due {
                true => self.compare_messages(),
                false => Ok(()),
            });
            if is_due {
                unchecked = 0;
            }
            result.map_err(|difference| Divergence {
                steps: done + difference.steps_in(batch),
                difference: Box::new(difference),
            })?;
            done += length;
        }
        Ok(())
    }

    /// Compares the two keyspaces.
    pub(super) fn compare_state(&mut self) -> Result<(), Difference> {
        let ours = state::read(self.ours.control())
            .map_err(|e| disconnected("our node", &self.ours, e))?;
        let theirs = state::read(self.theirs.control())
            .map_err(|e| disconnected("the peer", &self.theirs, e))?;
        state::compare(&ours, &theirs, &self.peer)
    }

    fn batch(&mut self, batch: &[Step]) -> Compared<()> {
        let client = batch[0].client;
        let (ours, theirs) = self.exchange(client, batch)?;
        for ((step, ours), theirs) in batch.iter().zip(ours).zip(theirs) {
            self.check_reply(step, ours, theirs)?;
        }
        Ok(())
    }

    /// Sends `batch` to both servers, then reads their replies.
    fn exchange(&mut self, client: usize, batch: &[Step]) -> Compared<(Vec<Value>, Vec<Value>)> {
        let mut bytes = Vec::new();
        for step in batch {
            encode_request(&step.request, &mut bytes);
        }
        let send = |side: &mut Side, source| {
            let sent = side.client(client).send_raw(&bytes);
            sent.map_err(|error| disconnected(source, side, error))
        };
        send(&mut self.ours, "our node")?;
        send(&mut self.theirs, "the peer")?;
        let read_replies = |side: &mut Side, source| -> Compared<Vec<Value>> {
            let reply = |step: &Step| match side.client(client).receive() {
                Ok(reply) => Ok(reply),
                Err(error) => Err((error, truncate(&join(&step.request)))),
            };
            let replies: Result<_, _> = batch.iter().map(reply).collect();
            replies.map_err(|(error, request)| Difference::Disconnected {
                source,
                reason: format!("{error}, instead of a reply to {request}"),
                log: side.log_tail(),
            })
        };
        Ok((
            read_replies(&mut self.ours, "our node")?,
            read_replies(&mut self.theirs, "the peer")?,
        ))
    }

    fn call(&mut self, step: &Step) -> Compared<(Value, Value)> {
        let (mut ours, mut theirs) = self.exchange(step.client, std::slice::from_ref(step))?;
        Ok((ours.remove(0), theirs.remove(0)))
    }

    /// Compares two replies. Tracks transactions, because the replies to queued commands arrive with EXEC.
    fn check_reply(&mut self, step: &Step, ours: Value, theirs: Value) -> Compared<()> {
        let name = step.name();
        let transaction = &mut self.transactions[step.client];
        if ours == Value::Simple(b"QUEUED".to_vec()) && theirs == ours {
            transaction.queued.push(step.clone());
            return Ok(());
        }
        if name == "MULTI" && ours == Value::ok() {
            transaction.is_open = true;
        }
        // EXEC ends a transaction even if it is refused.
        let ends = match name.as_str() {
            "EXEC" => true,
            "DISCARD" | "RESET" => step.request.len() == 1,
            _ => false,
        };
        if ends {
            let queued = std::mem::take(transaction).queued;
            if let (Value::Array(ours), Value::Array(theirs)) = (&ours, &theirs)
                && ours.len() == queued.len()
                && theirs.len() == queued.len()
            {
                for ((step, ours), theirs) in queued.iter().zip(ours).zip(theirs) {
                    self.compare_replies(step, ours.clone(), theirs.clone())?;
                }
                return Ok(());
            }
        }
        self.compare_replies(step, ours, theirs)
    }

    fn compare_replies(&self, step: &Step, ours: Value, theirs: Value) -> Compared<()> {
        if compare::same(step, &ours, &theirs) {
            return match tolerated::silent::may_diverge(&self.peer, step, &ours) {
                true => Err(Difference::Tolerated),
                false => Ok(()),
            };
        }
        match tolerated::find(&self.peer, step, &ours, &theirs) {
            Some(entry) if entry.ends_round => Err(Difference::Tolerated),
            Some(_) => Ok(()),
            None => Err(Difference::Reply {
                step: step.clone(),
                ours,
                theirs,
            }),
        }
    }

    /// Sends the subscriber's commands. Their replies are compared along with its messages.
    fn send_subscriber_batch(&mut self, batch: &[Step]) -> Compared<()> {
        for step in batch {
            let send = |side: &mut Side, source| {
                let sent = side.listener().send(&step.request);
                sent.map_err(|error| disconnected(source, side, error))
            };
            send(&mut self.ours, "our node")?;
            send(&mut self.theirs, "the peer")?;
        }
        Ok(())
    }

    fn compare_messages(&mut self) -> Compared<()> {
        let [ours, theirs] = self.collect_messages()?;
        for (i, (mut ours, theirs)) in ours.into_iter().zip(theirs).enumerate() {
            let theirs = theirs.into_iter();
            let mut theirs: Vec<Value> = theirs
                .map(|message| events::normalize(&self.peer, message))
                .collect();
            let source = ["the subscriber", "the keyspace event listener"][i];
            // A message that matches several subscriptions is delivered once for each, in unspecified order.
            if i == 0 {
                ours.sort_unstable();
                theirs.sort_unstable();
            }
            if ours != theirs {
                return Err(Difference::Messages {
                    source,
                    ours,
                    theirs,
                });
            }
        }
        Ok(())
    }

    fn collect_messages(&mut self) -> Compared<[[Vec<Value>; 2]; 2]> {
        let send = |side: &mut Side, source| {
            let sent = side.send_markers();
            sent.map_err(|error| disconnected(source, side, error))
        };
        send(&mut self.ours, "our node")?;
        send(&mut self.theirs, "the peer")?;
        let listen = |side: &mut Side, source| {
            let messages = side.messages();
            messages.map_err(|error| disconnected(source, side, error))
        };
        Ok([
            listen(&mut self.ours, "our node")?,
            listen(&mut self.theirs, "the peer")?,
        ])
    }

    /// Runs SPOP, then adjusts our set to match the members that the peer removed.
    fn pop(&mut self, step: &Step) -> Compared<()> {
        if self.transactions[step.client].is_open {
            // Only reached when minimizing a failing sequence has removed an EXEC. Skip the SPOP, because the two sets
            // cannot be made equal again inside a transaction.
            return Ok(());
        }
        let (ours, theirs) = self.call(step)?;
        let (our_members, their_members) = (popped(&ours), popped(&theirs));
        self.check_reply(step, ours, theirs)?;
        self.compare_messages()?;
        let without = |from: &[Vec<u8>], these: &[Vec<u8>]| -> Vec<Vec<u8>> {
            let left = from.iter().filter(|member| !these.contains(member));
            left.cloned().collect()
        };
        let repairs = [
            ("SADD", without(&our_members, &their_members)),
            ("SREM", without(&their_members, &our_members)),
        ];
        // When SPOP removes five in six members or more, both servers rebuild the set. Its encoding then depends on
        // whether chance has left a long member, and the repair cannot undo that.
        let mut swapped = repairs.iter().flat_map(|(_, members)| members);
        let encodings_may_differ =
            our_members.len() >= 5 && swapped.any(|member| member.len() > 64);
        for (command, members) in repairs {
            if members.is_empty() {
                continue;
            }
            let mut request = vec![command.into(), step.request[1].clone()];
            request.extend(members);
            let client = self.ours.client(step.client);
            let done = client.call(&request);
            done.map_err(|error| disconnected("our node", &self.ours, error))?;
        }
        if encodings_may_differ {
            let (ours, theirs) = self.call(&Step {
                request: vec!["OBJECT".into(), "ENCODING".into(), step.request[1].clone()],
                ..step.clone()
            })?;
            if ours != theirs {
                return Err(Difference::Tolerated);
            }
        }
        // Discard the events of the adjustment, which only our node emits.
        self.collect_messages().map(|_| ())
    }

    /// Runs DUMP and restores each server's payload on the other.
    fn exchange_dumps(&mut self, step: &Step) -> Compared<()> {
        if self.transactions[step.client].is_open {
            return Ok(());
        }
        let (ours, theirs) = self.call(step)?;
        let (Value::Bulk(our_payload), Value::Bulk(their_payload)) = (&ours, &theirs) else {
            return self.check_reply(step, ours, theirs);
        };
        let restore = |payload: &[u8]| -> [Vec<u8>; 5] {
            let key = step.request[1].clone();
            [
                "RESTORE".into(),
                key,
                "0".into(),
                payload.to_vec(),
                "REPLACE".into(),
            ]
        };
        let restored = self.ours.client(step.client).call(&restore(their_payload));
        let ours = restored.map_err(|error| disconnected("our node", &self.ours, error))?;
        let restored = self.theirs.client(step.client).call(&restore(our_payload));
        let theirs = restored.map_err(|error| disconnected("the peer", &self.theirs, error))?;
        self.compare_replies(step, ours, theirs)
    }

    /// Runs a complete scan on each server and compares the results.
    fn scan(&mut self, step: &Step) -> Compared<()> {
        if self.transactions[step.client].is_open {
            return Ok(());
        }
        let (ours, theirs) = self.call(step)?;
        let cursor_index = match step.name().as_str() {
            "SCAN" => 1,
            _ => 2,
        };
        let from_start = step
            .request
            .get(cursor_index)
            .is_some_and(|cursor| cursor == b"0");
        match (page(&ours), page(&theirs)) {
            (Some(_), Some(_)) if from_start => {}
            // Non-zero cursors are implementation-specific.
            (Some(_), Some(_)) => return Ok(()),
            _ => return self.check_reply(step, ours, theirs),
        }
        let ours = iterate(&mut self.ours, step, cursor_index, ours)
            .map_err(|error| disconnected("our node", &self.ours, error))?;
        let theirs = iterate(&mut self.theirs, step, cursor_index, theirs)
            .map_err(|error| disconnected("the peer", &self.theirs, error))?;
        match ours == theirs {
            true => Ok(()),
            false => self.compare_replies(step, Value::Array(ours), Value::Array(theirs)),
        }
    }
}

/// Returns the length of the next batch: consecutive steps of one connection, or a single step that must not be
/// pipelined.
fn batch_length(steps: &[Step], batch_size: usize) -> usize {
    if steps[0].is_unpipelined {
        return 1;
    }
    let mut bytes = 0;
    let fitting = steps.iter().take(batch_size).take_while(|step| {
        bytes += step.request.iter().map(|arg| arg.len() + 16).sum::<usize>();
        bytes <= BATCH_BYTES && step.client == steps[0].client && !step.is_unpipelined
    });
    fitting.count().max(1)
}

fn popped(reply: &Value) -> Vec<Vec<u8>> {
    let members = match reply {
        Value::Array(members) | Value::Set(members) => members.as_slice(),
        single @ Value::Bulk(_) => std::slice::from_ref(single),
        _ => &[],
    };
    let texts = members.iter().filter_map(Value::bytes);
    texts.map(<[u8]>::to_vec).collect()
}

/// The cursor and the elements of a reply to SCAN.
fn page(reply: &Value) -> Option<(&[u8], &[Value])> {
    match reply {
        Value::Array(parts) => match parts.as_slice() {
            [Value::Bulk(cursor), Value::Array(elements)] => Some((cursor, elements)),
            _ => None,
        },
        _ => None,
    }
}

/// Completes a scan and returns the sorted union of its pages, keeping field-value pairs together.
fn iterate(
    side: &mut Side,
    step: &Step,
    cursor_index: usize,
    first: Value,
) -> Result<Vec<Value>, ClientError> {
    let no_values = step
        .request
        .iter()
        .any(|arg| arg.eq_ignore_ascii_case(b"NOVALUES"));
    let width = match step.name().as_str() {
        "HSCAN" if !no_values => 2,
        "ZSCAN" => 2,
        _ => 1,
    };
    let mut groups: Vec<Vec<Value>> = Vec::new();
    let mut reply = first;
    for _ in 0..SCAN_CALLS_MAX {
        let Some((cursor, elements)) = page(&reply) else {
            // Return a mid-scan error as the result.
            return Ok(vec![reply]);
        };
        groups.extend(elements.chunks(width).map(<[_]>::to_vec));
        if cursor == b"0" {
            groups.sort_unstable();
            groups.dedup();
            return Ok(groups.concat());
        }
        let mut request = step.request.clone();
        request[cursor_index] = cursor.to_vec();
        reply = side.client(step.client).call(&request)?;
    }
    Ok(vec![Value::bulk("the scan does not terminate")])
}

fn disconnected(source: &'static str, side: &Side, error: ClientError) -> Difference {
    Difference::Disconnected {
        source,
        reason: error.to_string(),
        log: side.log_tail(),
    }
}
