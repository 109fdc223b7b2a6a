//! Random writes to servers, whose queries are then compared with the model of the search crate.

use std::time::{Duration, Instant};

use almandine_tests::process::wait_until;
use almandine_tests::resp::{Client, Value};

use super::model::{Document, Model, number, split};
use super::{flat, quoted};
use crate::fixture::TIMEOUT;

const TAGS: usize = 40;

/// Sends requests, each to the owner of its first key.
pub(super) type Send<'a> = &'a mut dyn FnMut(&[Vec<String>]) -> Vec<Value>;

impl Model {
    pub(super) fn new() -> Model {
        Model::with_rng(almandine_storage::Rng::new(almandine_tests::seed()))
    }

    pub(super) fn check(&mut self, client: &mut Client) {
        client.timeout(TIMEOUT);
        self.compare(&mut |line| quoted(client, line));
    }

    fn random_write(&mut self) -> Vec<String> {
        let text = Vec::from_iter((0..=self.rng.below(5)).map(|_| self.word())).join(",");
        let (tag, field) = (
            self.rng.below(TAGS),
            ["t", "g", "n", "v"][self.rng.below(4)],
        );
        let [key, other] = [(); 2].map(|()| {
            format!(
                "{}:{{{tag}}}{}",
                ["d", "d", "d", "x"][self.rng.below(4)],
                self.rng.below(4)
            )
        });
        let (n, v) = (self.rng.below(50), 100 + self.rng.below(900));
        split(&match self.rng.below(20) {
            0 => format!("DEL {key}"),
            1 => format!("HDEL {key} {field}"),
            2 => format!("RENAME {key} {other}"),
            3 => format!("COPY {key} {other} REPLACE"),
            4 => format!("SET {key} text PX 1"),
            5 => format!("PEXPIRE {key} 1"),
            6 => format!("HPEXPIRE {key} 1 FIELDS 1 {field}"),
            7 => format!("EXPIRE {key} 9999"),
            8 => format!("HINCRBY {key} n 7"),
            9 => format!("HSET {key} n invalid"),
            10 | 11 => format!("HSET {key} t {text}"),
            _ => format!("HSET {key} t {text} g {},{} n {n} v {v}", n % 3, v % 5),
        })
    }

    /// Returns once the short TTLs have passed.
    pub(super) fn write(&mut self, send: Send<'_>) {
        send(&Vec::from_iter((0..300).map(|_| self.random_write())));
        let written = Instant::now();
        assert!(wait_until(TIMEOUT, || written.elapsed() > Duration::from_millis(5)));
    }

    pub(super) fn scan(&mut self, send: Send<'_>) {
        let requests = Vec::from_iter(
            (0..4 * TAGS).map(|it| split(&format!("HGETALL d:{{{}}}{}", it / 4, it % 4))),
        );
        let documents = requests
            .iter()
            .zip(send(&requests))
            .filter(|(_, reply)| !reply.text().is_some_and(|it| it.starts_with("WRONGTYPE")))
            .map(|(request, reply)| {
                assert!(!reply.is_error(), "{}", flat(reply));
                (
                    request[1].clone(),
                    Document::from_iter(
                        split(&flat(reply))
                            .as_chunks()
                            .0
                            .iter()
                            .map(|[field, value]| (field.clone(), value.clone())),
                    ),
                )
            });
        self.documents = documents
            .filter(|(_, it)| !it.is_empty() && it.contains_key("n") == number(it).is_some())
            .collect();
        assert!(self.documents.len() > 20);
    }
}
