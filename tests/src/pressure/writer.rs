//! A connection whose writes must not be lost. It increments a counter and appends numbers to a capped list.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use crate::resp::{Client, ClientError, Value};

/// The length to which the list is trimmed.
const LIST_CAP: usize = 1000;
/// Maximum requests in flight.
const PIPELINE_MAX: usize = 16;

/// Request counts by outcome.
#[derive(Debug, Default)]
pub struct Tally {
    pub acknowledged: u64,
    /// Writes that may or may not have been kept.
    pub uncertain: u64,
    /// Writes that were not executed.
    pub refused: u64,
    /// The highest reply latency.
    pub longest: Duration,
}

impl Tally {
    pub(super) fn add(&mut self, other: &Tally) {
        self.acknowledged += other.acknowledged;
        self.uncertain += other.uncertain;
        self.refused += other.refused;
        self.record_latency(other.longest);
    }

    pub(super) fn record_latency(&mut self, time: Duration) {
        self.longest = self.longest.max(time);
    }
}

/// Returns whether the error guarantees that nothing was executed.
pub(super) fn is_refusal(error: &[u8]) -> bool {
    error.starts_with(b"MISCONF") || error.starts_with(b"OOM")
}

#[derive(Debug)]
pub(super) struct Writer {
    count: String,
    list: String,
    /// The counter's last acknowledged value. Its stored value lies between this and `upper_bound`.
    acknowledged: i64,
    upper_bound: i64,
    /// The most recently acknowledged list elements.
    numbers: VecDeque<u64>,
    sent: u64,
}

impl Writer {
    pub(super) fn new(number: usize) -> Writer {
        Writer {
            count: format!("count{number}"),
            list: format!("list{number}"),
            acknowledged: 0,
            upper_bound: 0,
            numbers: VecDeque::new(),
            sent: 0,
        }
    }

    /// Writes until `stop` is set or the connection breaks.
    pub(super) fn write(
        &mut self,
        address: SocketAddr,
        mut rng: Rng,
        stop: &AtomicBool,
    ) -> Result<Tally, String> {
        let mut tally = Tally::default();
        let Ok(mut client) = Client::connect(address) else {
            return Ok(tally);
        };
        while !stop.load(Ordering::Acquire) {
            let requests = (0..1 + rng.below(PIPELINE_MAX)).map(|_| self.request(&mut rng));
            let requests: Vec<(Option<u64>, Vec<String>)> = requests.collect();
            let words: Vec<Vec<String>> = requests.iter().map(|(_, words)| words.clone()).collect();
            let started = Instant::now();
            let replies = match client.pipeline(&words) {
                Err(ClientError::TimedOut) => return Err("a write timed out".into()),
                Err(_) => return Ok(tally),
                Ok(replies) => replies,
            };
            tally.record_latency(started.elapsed());
            for ((number, words), reply) in requests.iter().zip(replies) {
                self.handle_reply(*number, words, &reply, &mut tally)?;
            }
        }
        Ok(tally)
    }

    /// The next request, and the number that it appends to the list.
    fn request(&mut self, rng: &mut Rng) -> (Option<u64>, Vec<String>) {
        match rng.below(8) {
            0 => {
                let keep = format!("LTRIM {} -{LIST_CAP} -1", self.list);
                (None, keep.split(' ').map(str::to_owned).collect())
            }
            1..4 => {
                self.sent += 1;
                let push = format!("RPUSH {} {}", self.list, self.sent);
                (
                    Some(self.sent),
                    push.split(' ').map(str::to_owned).collect(),
                )
            }
            _ => {
                self.upper_bound += 1;
                (None, vec!["INCR".into(), self.count.clone()])
            }
        }
    }

    fn handle_reply(
        &mut self,
        number: Option<u64>,
        words: &[String],
        reply: &Value,
        tally: &mut Tally,
    ) -> Result<(), String> {
        match reply {
            Value::Error(text) if text.starts_with(b"UNCERTAIN") => tally.uncertain += 1,
            Value::Error(text) if is_refusal(text) => {
                tally.refused += 1;
                self.upper_bound -= i64::from(words[0] == "INCR");
            }
            Value::Integer(count) if words[0] == "INCR" && *count > self.acknowledged => {
                tally.acknowledged += 1;
                self.acknowledged = *count;
            }
            Value::Integer(_) if number.is_some() => {
                tally.acknowledged += 1;
                self.numbers.extend(number);
                if self.numbers.len() > LIST_CAP / 4 {
                    self.numbers.pop_front();
                }
            }
            Value::Simple(_) if words[0] == "LTRIM" => {}
            other => return Err(format!("unexpected reply to {words:?}: {other:?}")),
        }
        Ok(())
    }

    /// Checks the stored values against the acknowledged and sent writes, then resumes from the stored values.
    pub(super) fn compare(&mut self, client: &mut Client) -> Result<(), String> {
        let mut query = |args: &[&str]| client.call(args).map_err(|error| error.to_string());
        let count = query(&["GET", &self.count])?.text().unwrap_or_default();
        let count = count.parse().unwrap_or(0);
        if !(self.acknowledged..=self.upper_bound).contains(&count) {
            return Err(format!(
                "{} is {count}, of {} acknowledged and {} sent",
                self.count, self.acknowledged, self.upper_bound
            ));
        }
        (self.acknowledged, self.upper_bound) = (count, count);
        let list = query(&["LRANGE", &self.list, "0", "-1"])?;
        let elements = list.elements().unwrap_or_default().into_iter();
        let found = elements.map(|element| element.text().and_then(|text| text.parse().ok()));
        let found: Option<Vec<u64>> = found.collect();
        let found = found.ok_or(format!("{} holds a non-numeric element", self.list))?;
        let lost = self.numbers.iter().find(|number| !found.contains(number));
        match lost {
            Some(lost) => Err(format!(
                "{} lacks {lost}, which was acknowledged",
                self.list
            )),
            None if found.is_sorted_by(|a, b| a < b) => Ok(()),
            None => Err(format!("{} is out of order: {found:?}", self.list)),
        }
    }
}
