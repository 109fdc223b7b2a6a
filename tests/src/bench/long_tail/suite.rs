//! The parser for `cases.txt`, whose header describes the format.

use std::collections::HashMap;

use almandine_storage::Rng;

use crate::bench::Failure;
use crate::bench::case::fill;
use crate::bench::waves::call;
use crate::resp::{Client, encode_request};
use crate::transcript::words;

/// Cases that share a dataset.
pub(super) struct Family<'a> {
    pub(super) name: &'a str,
    setup: Vec<Setup<'a>>,
    pub(super) cases: Vec<Case<'a>>,
}

pub(super) struct Case<'a> {
    pub(super) name: &'a str,
    /// The commands of one request.
    pub(super) templates: Vec<&'a str>,
}

#[derive(Clone, Copy)]
enum Setup<'a> {
    Load {
        keys: usize,
        items: usize,
        template: &'a str,
    },
    Let {
        name: &'a str,
        template: &'a str,
    },
}

pub(super) fn parse(text: &str) -> Result<Vec<Family<'_>>, Failure> {
    let mut families: Vec<Family<'_>> = Vec::new();
    let mut background = Family::new("", Vec::new());
    for line in text
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'))
    {
        match line.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            Some(name) => families.push(Family::new(name, background.setup.clone())),
            None => families
                .last_mut()
                .unwrap_or(&mut background)
                .add(line)
                .filter(|()| background.cases.is_empty())
                .ok_or_else(|| format!("invalid line: {line}"))?,
        }
    }
    Ok(families)
}

impl<'a> Family<'a> {
    fn new(name: &'a str, setup: Vec<Setup<'a>>) -> Self {
        Family {
            name,
            setup,
            cases: Vec::new(),
        }
    }

    fn add(&mut self, line: &'a str) -> Option<()> {
        let (head, template) = line.split_once(": ")?;
        match head.split(' ').collect::<Vec<_>>()[..] {
            ["load", keys, "x", items] => self.setup.push(Setup::Load {
                keys: keys.parse().ok()?,
                items: items.parse().ok()?,
                template,
            }),
            ["let", name] => self.setup.push(Setup::Let { name, template }),
            [name] => self.cases.push(Case {
                name,
                templates: template.split(" ; ").collect(),
            }),
            _ => return None,
        }
        Some(())
    }

    /// Replaces the server's data with this family's dataset.
    pub(super) fn load(&self, client: &mut Client, seed: u64) -> Result<Placeholders<'a>, Failure> {
        call(client, &["FLUSHALL", "SYNC"])?;
        let mut placeholders = Placeholders {
            named: HashMap::new(),
            rng: Rng::new(seed),
        };
        for setup in &self.setup {
            match *setup {
                Setup::Load {
                    keys,
                    items,
                    template,
                } => {
                    let commands = (0..keys * items).map(|number| {
                        placeholders
                            .named
                            .insert("key", (number / items).to_string());
                        placeholders
                            .named
                            .insert("item", (number % items).to_string());
                        placeholders.expand(template)
                    });
                    let commands = commands.collect::<Result<Vec<_>, _>>()?;
                    fill(client, commands.len(), |out, at| {
                        encode_request(&commands[at], out)
                    })?;
                }
                Setup::Let { name, template } => {
                    let reply = call(client, &placeholders.expand(template)?)?;
                    let bytes = reply
                        .bytes()
                        .ok_or_else(|| format!("{name} is not a string"))?;
                    placeholders.named.insert(name, words::quote(bytes));
                }
            }
        }
        Ok(placeholders)
    }
}

/// The values of the placeholders for one server.
#[derive(Clone)]
pub(super) struct Placeholders<'a> {
    named: HashMap<&'a str, String>,
    rng: Rng,
}

impl Placeholders<'_> {
    /// Returns the arguments of the command that `template` describes.
    pub(super) fn expand(&mut self, template: &str) -> Result<Vec<Vec<u8>>, Failure> {
        let mut parts = template.split('<');
        let mut line = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let invalid = || format!("invalid placeholder in {template}");
            let (mut name, rest) = part.split_once('>').ok_or_else(invalid)?;
            if let Ok(bound @ 1..) = name.parse::<usize>() {
                name = "same";
                self.named.insert("same", self.rng.below(bound).to_string());
            }
            line.push_str(self.named.get(name).ok_or_else(invalid)?);
            line.push_str(rest);
        }
        Ok(words::split(&line)?)
    }
}
