//! INFO: renders the sections of `report/` as text.

mod text;

use almandine_catalog::{Acl, Args, Flags, Group};

use self::text::Text;
use crate::commands::{Call, Command, Outcome, Run};
use crate::process::moment::now_ms;
use crate::report::Source;
use crate::report::clients::Clients;
use crate::report::commands::{Commands, Errors, Latencies};
use crate::report::counters::Counters;
use crate::report::fields::Fields;
use crate::report::keyspace::Keyspace;
use crate::report::members::Bus;
use crate::report::memory::Memory;
use crate::report::persistence::Persistence;
use crate::report::replication::Replication;
use crate::report::server::{Server, cpu_fields};
use crate::report::tls::Tls;
use crate::stats::process::CpuTime;

/// An INFO section. Clients request it by `name`; default sections also appear in a plain INFO.
struct Section {
    name: &'static str,
    title: &'static str,
    is_default: bool,
    write: fn(&mut Source<'_>, &mut Text),
}

/// All sections, in output order.
const SECTIONS: &[Section] = &[
    section("server", "Server", |from, to| {
        Server::take(from.shared, from.now_ms).fields(to);
    }),
    section("clients", "Clients", |from, to| {
        Clients::take(from).fields(to);
    }),
    section("memory", "Memory", |from, to| Memory::take(from).fields(to)),
    section("persistence", "Persistence", |from, to| {
        Persistence::take(from.shared, from.changes).fields(to);
    }),
    section("stats", "Stats", |from, to| Counters::take(from).fields(to)),
    section("replication", "Replication", |from, to| {
        Replication::take(from.shared, now_ms()).fields(to);
    }),
    section("cpu", "CPU", |_, to| {
        cpu_fields(CpuTime::of_process(), CpuTime::of_thread(), to);
    }),
    section("modules", "Modules", |_, _| {}),
    Section {
        is_default: false,
        ..section("commandstats", "Commandstats", |from, to| {
            Commands::take(from).fields(to);
        })
    },
    section("errorstats", "Errorstats", |from, to| {
        Errors::take(from).fields(to);
    }),
    Section {
        is_default: false,
        ..section("latencystats", "Latencystats", |from, to| {
            Latencies::take(from).fields(to);
        })
    },
    section("cluster", "Cluster", cluster),
    Section {
        is_default: false,
        ..section("tls", "TLS", |from, to| Tls::take(from.shared).fields(to))
    },
    section("keyspace", "Keyspace", |from, to| {
        Keyspace::take(from).fields(to);
    }),
];

fn cluster(from: &mut Source<'_>, to: &mut Text) {
    let shows_slots = from.shared.node.mode().shows_slots();
    to.number("cluster_enabled", shows_slots.into());
    if let Some(bus) = Bus::take(from.shared).filter(|_| shows_slots) {
        bus.fields(to);
    }
}

const fn section(
    name: &'static str,
    title: &'static str,
    write: fn(&mut Source<'_>, &mut Text),
) -> Section {
    Section {
        name,
        title,
        is_default: true,
        write,
    }
}

/// Returns whether the arguments select the section.
fn asks_for(args: Args<'_>, name: &str, is_default: bool) -> bool {
    if args.len() == 1 {
        return is_default;
    }
    (1..args.len()).any(|i| {
        let is = |word| args.is(i, word);
        is(name)
            || is("all")
            || is("everything")
            || (is_default && is("default"))
            || (name == "modules" && is("module_list"))
    })
}

fn write<'s>(call: &mut Call<'_>, sections: impl Iterator<Item = &'s Section>) -> Text {
    let mut text = Text::default();
    for section in sections {
        if asks_for(call.args, section.name, section.is_default) {
            text.begin(section.title);
            (section.write)(&mut call.report(), &mut text);
        }
    }
    text
}

/// Ignores unknown section names, so that newer tools work with older servers.
fn info(call: &mut Call<'_>) -> Outcome {
    let text = write(call, SECTIONS.iter());
    call.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

/// Renders INFO for a port that exposes only the sections in `names` plus a default section, `extra`, which the caller
/// writes. Returns the text and whether `extra` was requested.
pub(crate) fn sections(call: &mut Call<'_>, names: &[&str], own: &str) -> (Text, bool) {
    let named = SECTIONS.iter();
    let text = write(call, named.filter(|section| names.contains(&section.name)));
    (text, asks_for(call.args, own, true))
}

pub(super) const INFO: Command = Command {
    name: "info",
    arity: -1,
    flags: Flags::LOADING.union(Flags::STALE),
    acl: Acl::DANGEROUS,
    group: Group::Server,
    since: "1.0.0",
    summary: "Returns what the server knows about itself: identity, memory, counters.",
    complexity: "O(1)",
    args: "[section...]",
    tips: &[
        "nondeterministic_output",
        "request_policy:all_shards",
        "response_policy:special",
    ],
    run: Run::EveryShard(info),
    ..Command::PLAIN
};

#[cfg(test)]
mod tests {
    use crate::commands::testing::Bench;

    /// Runs `line` and returns the section titles in its reply.
    fn titles(bench: &mut Bench, line: &str) -> Vec<String> {
        let answer = bench.run(line);
        let titles = answer.lines().filter_map(|line| line.strip_prefix("# "));
        titles.map(str::to_owned).collect()
    }

    #[test]
    fn sections_are_chosen_by_words_and_unknown_words_are_ignored() {
        let mut bench = Bench::new();
        let default = titles(&mut bench, "info");
        assert!(default.iter().any(|title| title == "Errorstats"));
        assert!(!default.iter().any(|title| title == "Commandstats"));
        assert_eq!(titles(&mut bench, "info default"), default);
        assert_eq!(
            titles(&mut bench, "info everything").len(),
            super::SECTIONS.len()
        );
        assert_eq!(
            titles(&mut bench, "info keyspace nothing CPU"),
            ["CPU", "Keyspace"]
        );
        assert_eq!(
            titles(&mut bench, "info default latencystats").len(),
            default.len() + 1
        );
        assert_eq!(bench.run("info nothing"), "$0\r\n\r\n");
    }

    #[test]
    fn a_blank_line_stands_between_sections() {
        let mut bench = Bench::new();
        bench.run("set k v px 10000");
        bench.run("set l v");
        assert_eq!(
            bench.run("info cluster keyspace"),
            "$92\r\n# Cluster\r\ncluster_enabled:0\r\n\r\n# Keyspace\r\n\
             db0:keys=2,expires=1,avg_ttl=10000,subexpiry=0\r\n\r\n"
        );
    }
}
