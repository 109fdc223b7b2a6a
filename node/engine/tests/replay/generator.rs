//! Makes random requests from `commands.rules`.
//!
//! | notation | meaning |
//! |---|---|
//! | `[name]` | Starts a family of rules. A sequence uses `[all]` and a few other families. |
//! | `a ; b` | Two requests in a row. |
//! | `a\|b&c\|` | One of `a`, the two arguments `b c`, and nothing. |
//! | `<name>` | One of the lines `<name> = ...`, or a value of [`Generator::expand_word`]. |

use std::collections::BTreeMap;

use almandine_protocol::Value;
use almandine_storage::Rng;

pub(crate) type Request = Vec<Vec<u8>>;

const LIBRARY: &str = "#!lua name=library
redis.register_function('stamp', function(keys) return redis.call('SET', keys[1], redis.call('TIME')[1]) end)";
/// The number of stream IDs that `<entry>` chooses from.
const ENTRIES_MAX: usize = 6;

#[derive(Default)]
pub(crate) struct Rules {
    definitions: BTreeMap<&'static str, Vec<&'static str>>,
    /// `[all]` is the first.
    families: Vec<Family>,
}

struct Family {
    name: &'static str,
    rules: Vec<&'static str>,
}

impl Rules {
    pub(crate) fn load() -> Rules {
        let mut rules = Rules::default();
        for line in include_str!("commands.rules").lines() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if let Some((name, text)) = line.split_once(" = ") {
                rules.definitions.entry(name).or_default().push(text);
            } else if line.starts_with('[') {
                rules.families.push(Family {
                    name: line.trim_matches(['[', ']']),
                    rules: Vec::new(),
                });
            } else {
                let family = rules.families.last_mut().expect("a rule is in a family");
                family.rules.push(line);
            }
        }
        rules
    }
}

pub(crate) struct Generator<'r> {
    rules: &'r Rules,
    rng: Rng,
    families: Vec<&'r Family>,
    /// The family of the current rule, and its remaining requests in reverse.
    family: &'r Family,
    pending: Vec<&'static str>,
    /// The last reply, as arguments.
    reply: Request,
    /// The latest stream IDs in replies.
    entries: Vec<Vec<u8>>,
}

pub(crate) fn pick<'a, T>(choices: &'a [T], rng: &mut Rng) -> &'a T {
    &choices[rng.below(choices.len())]
}

impl<'r> Generator<'r> {
    pub(crate) fn new(rules: &'r Rules, mut rng: Rng) -> Self {
        // A family is chosen in proportion to its rules.
        let weighted = rules.families[1..]
            .iter()
            .flat_map(|family| family.rules.iter().map(move |_| family));
        let weighted = Vec::from_iter(weighted);
        let families = Vec::from_iter((0..=rng.below(3)).map(|_| *pick(&weighted, &mut rng)));
        Generator {
            rules,
            rng,
            family: families[0],
            families,
            pending: Vec::new(),
            reply: Vec::new(),
            entries: vec![b"1-0".to_vec(); ENTRIES_MAX],
        }
    }

    pub(crate) fn needs_cluster(&self) -> bool {
        self.families.iter().any(|family| family.name == "slots")
    }

    pub(crate) fn request(&mut self, now_ms: i64) -> Request {
        if self.pending.is_empty() {
            self.family = if self.rng.below(6) == 0 {
                &self.rules.families[0]
            } else {
                *pick(&self.families, &mut self.rng)
            };
            self.pending
                .extend(pick(&self.family.rules, &mut self.rng).rsplit(" ; "));
        }
        let template = self.pending.pop().expect("a rule has a request");
        let mut request = Request::new();
        self.expand(template, now_ms, &mut request);
        // A command must not change anything before it rejects a late argument.
        if self.rng.below(40) == 0 && request.len() > 2 {
            request.pop();
            self.expand("a|-1|<empty>", now_ms, &mut request);
        }
        request
    }

    /// Notes the reply to the last request.
    pub(crate) fn observe(&mut self, request: &Request, reply: &Value) {
        let argument = |value: &Value| match value {
            Value::Integer(number) => number.to_string().into_bytes(),
            other => other.bytes().unwrap_or_default().to_vec(),
        };
        self.reply = match reply {
            Value::Array(values) => values.iter().map(argument).collect(),
            value => vec![argument(value)],
        };
        if let (b"XADD", Value::Bulk(id)) = (request[0].as_slice(), reply) {
            self.entries.remove(0);
            self.entries.push(id.clone());
        }
    }

    fn expand(&mut self, template: &str, now_ms: i64, request: &mut Request) {
        for piece in template.split(' ') {
            let choice = *pick(&Vec::from_iter(piece.split('|')), &mut self.rng);
            for word in choice.split_terminator('&') {
                self.expand_word(word, now_ms, request);
            }
        }
    }

    fn expand_word(&mut self, word: &str, now_ms: i64, request: &mut Request) {
        let rng = &mut self.rng;
        let text = match word {
            "<key>" if rng.below(20) > 0 => {
                format!("{}{}", self.family.name, pick(&[1, 1, 2, 3], rng))
            }
            "<key>" | "<any>" => format!("{}{}", pick(&self.families, rng).name, 1 + rng.below(3)),
            "<unix-ms>" => (now_ms + pick(&[-50, -1, 0, 1, 5, 20, 100], rng)).to_string(),
            "<unix-s>" => (now_ms / 1000 + pick(&[0, 1, 2], rng)).to_string(),
            "<random>" => rng.below(1_000_000).to_string(),
            "<empty>" => String::new(),
            "<library>" => LIBRARY.to_owned(),
            "<entry>" => return request.push(pick(&self.entries, rng).clone()),
            "<reply>" => return request.extend_from_slice(&self.reply),
            _ if word.starts_with('<') => {
                let definition = pick(&self.rules.definitions[word], rng);
                return self.expand(definition, now_ms, request);
            }
            _ => word.to_owned(),
        };
        request.push(text.into_bytes());
    }
}
