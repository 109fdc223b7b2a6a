//! Encodes rows as RediSearch does.

use std::time::Instant;

use almandine_protocol::{Reply, Version};

use crate::error::Result;
use crate::matching::Workspace;
use crate::memory::Held;
use crate::pipeline::Rows;
use crate::plan::{Format, KEY, Layout, SCORE};
use crate::value::{Value, size_of_row};

/// Estimates of the bytes that RESP adds to a row and to a property.
const ROW_FRAMING: usize = 64;
const PROPERTY_FRAMING: usize = 16;

/// One reply with rows.
pub(super) struct Page<'a> {
    pub(super) layout: &'a Layout,
    pub(super) version: Version,
    pub(super) started: Instant,
}

pub(super) fn write_value(value: &Value, reply: &mut Reply<'_>) {
    match (value.text(), value) {
        (Some(text), _) => reply.bulk(&text),
        (_, Value::List(items)) => {
            reply.array(items.len());
            items.iter().for_each(|it| write_value(it, reply));
        }
        _ => reply.null(),
    }
}

fn empty_list(name: &str, reply: &mut Reply<'_>) {
    reply.simple(name);
    reply.array(0);
}

impl Page<'_> {
    /// Writes up to `limit` rows.
    pub(super) async fn write(
        &self,
        rows: &mut Rows,
        limit: usize,
        out: &mut Vec<u8>,
        space: &Workspace,
    ) -> Result<()> {
        let (count, mut charge) = (rows.count.min(limit), Held::<()>::new(&space.host.pool));
        let names: usize = self
            .layout
            .properties
            .iter()
            .map(|it| it.0.len() + PROPERTY_FRAMING)
            .sum();
        // Growing a large buffer would copy it in one step.
        let estimate =
            count * (ROW_FRAMING + names + (rows.bytes() + rows.bytes() / 4) / rows.count.max(1));
        charge.charge(estimate)?;
        out.reserve(estimate);
        let reply = &mut Reply::new(out, self.version);
        self.start(rows.total, count, reply);
        for _ in 0..count {
            let Some(row) = rows.pop()? else {
                break;
            };
            self.row(&row, reply);
            let excess = reply.position().saturating_sub(charge.bytes());
            charge.charge(excess)?;
            space.pace.pause_after(names + 4 * size_of_row(&row)).await;
        }
        match (self.layout.format, self.version) {
            (Format::Hybrid, _) => {
                empty_list("warnings", reply);
                reply.simple("execution_time");
                reply.double(self.started.elapsed().as_micros() as f64 / 1000.0);
            }
            (_, Version::Resp3) => empty_list("warning", reply),
            (_, Version::Resp2) => {}
        }
        Ok(())
    }

    /// Returns the number of elements that stand for a row in RESP2.
    fn elements(&self) -> usize {
        match self.layout.format {
            Format::Search {
                has_scores,
                has_content,
                sort_key,
            } => {
                1 + usize::from(has_scores)
                    + usize::from(has_content)
                    + usize::from(sort_key.is_some())
            }
            Format::Aggregate | Format::Hybrid => 1,
        }
    }

    fn start(&self, total: u64, count: usize, reply: &mut Reply<'_>) {
        let is_hybrid = matches!(self.layout.format, Format::Hybrid);
        if is_hybrid {
            reply.map(4);
        } else if self.version == Version::Resp3 {
            reply.map(5);
            empty_list("attributes", reply);
        } else {
            reply.array(1 + count * self.elements());
            return reply.integer(total.cast_signed());
        }
        reply.simple("total_results");
        reply.integer(total.cast_signed());
        if !is_hybrid {
            reply.simple("format");
            reply.simple("STRING");
        }
        reply.simple("results");
        reply.array(count);
    }

    fn row(&self, row: &[Value], reply: &mut Reply<'_>) {
        let is_map =
            self.version == Version::Resp3 && !matches!(self.layout.format, Format::Hybrid);
        let label = |name: &str, reply: &mut Reply<'_>| {
            if is_map {
                reply.simple(name);
            }
        };
        if is_map {
            reply.map(self.elements() + 1);
        }
        if let Format::Search {
            has_scores,
            sort_key,
            ..
        } = self.layout.format
        {
            label("id", reply);
            write_value(&row[KEY], reply);
            if has_scores {
                label("score", reply);
                reply.double(row[SCORE].number().unwrap_or(0.0));
            }
            if let Some(column) = sort_key {
                label("sortkey", reply);
                match &row[column] {
                    Value::Number(number) => reply.bulk(format!("#{number}").as_bytes()),
                    Value::Text(text) => reply.bulk(&[b"$", &text[..]].concat()),
                    _ => reply.null(),
                }
            }
        }
        if !matches!(
            self.layout.format,
            Format::Search {
                has_content: false,
                ..
            }
        ) {
            label("extra_attributes", reply);
            self.properties(row, reply);
        }
        if is_map {
            empty_list("values", reply);
        }
    }

    fn is_stand_in(&self, name: &[u8]) -> bool {
        self.layout
            .properties
            .iter()
            .any(|(other, column)| other == name && self.layout.stand_ins.contains(column))
    }

    fn properties(&self, row: &[Value], reply: &mut Reply<'_>) {
        let named = self
            .layout
            .properties
            .iter()
            .map(|(name, column)| (&name[..], &row[*column]));
        let mut pairs = Vec::from_iter(named.filter(|it| !matches!(it.1, Value::Missing)));
        let named = pairs.len();
        for pair in self
            .layout
            .everything
            .iter()
            .flat_map(|it| row[*it].items().chunks(2))
        {
            let [Value::Text(name), value] = pair else {
                continue;
            };
            match (
                pairs[..named].iter_mut().find(|it| it.0 == name),
                self.layout.format,
            ) {
                // The field of SORTBY comes first, but as the key has it.
                (Some(known), Format::Search { .. }) => known.1 = value,
                (Some(known), _) if self.is_stand_in(name) => known.1 = value,
                (Some(_), _) => {}
                (None, _) => pairs.push((name, value)),
            }
        }
        reply.map(pairs.len());
        for (name, value) in pairs {
            reply.bulk(name);
            write_value(value, reply);
        }
    }
}
