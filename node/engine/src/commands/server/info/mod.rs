//! INFO: renders the sections of `report/` as text.

mod text;

use almandine_catalog::{Acl, Args, Flags, Group, Module};
use almandine_platform::process::CpuTime;

use self::text::Text;
use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::report::Source;
use crate::report::clients::Clients;
use crate::report::commands::{Commands, Errors, Latencies};
use crate::report::counters::Counters;
use crate::report::databases::DatabaseUsages;
use crate::report::fields::Fields;
use crate::report::health::Health;
use crate::report::keyspace::{ClusterDatabases, Keyspace};
use crate::report::members::Bus;
use crate::report::memory::Memory;
use crate::report::persistence::Persistence;
use crate::report::replication::Replication;
use crate::report::search::Search;
use crate::report::server::{Server, cpu_fields};
use crate::report::settings::SharedSettings;
use crate::report::tier::Tier;
use crate::report::tls::Tls;

/// An INFO section. Clients request it by `name`; default sections also appear in a plain INFO.
struct Section {
    name: &'static str,
    title: &'static str,
    is_default: bool,
    write: fn(&mut Source<'_>, &mut Text),
}

/// All sections, in output order.
const SECTIONS: &[Section] = &[
    section("server", "Server", |source, out| {
        let mut server = Server::collect(source.shared, source.now_ms);
        // The endpoint sends all reads to the primary, so it reports no zone.
        if source.is_endpoint {
            server.zone.clear();
        }
        Server {
            mode: source.mode.name(),
            is_cluster: source.mode.is_cluster(),
            ..server
        }
        .fields(out);
    }),
    section("clients", "Clients", |source, out| {
        Clients::collect(source).fields(out);
    }),
    section("memory", "Memory", |source, out| {
        Memory::collect(source).fields(out)
    }),
    section("tier", "Tier", |source, out| {
        Tier::collect(source.shared.node).inspect(|it| it.fields(out));
    }),
    section("persistence", "Persistence", |source, out| {
        Persistence::collect(source.shared, source.changes).fields(out);
    }),
    section("stats", "Stats", |source, out| {
        Counters::collect(source).fields(out)
    }),
    section("replication", "Replication", |source, out| {
        Replication::collect(source.shared).fields(out);
    }),
    section("health", "Health", |source, out| {
        Health::collect(source.shared, source.now_ms).fields(out);
    }),
    section("cpu", "CPU", |_, out| {
        cpu_fields(CpuTime::of_process(), CpuTime::of_thread(), out);
    }),
    section("modules", "Modules", |_, out| {
        for module in Module::ALL {
            let (name, version) = (module.name(), module.version());
            let details = "api=1,filters=0,usedby=[],using=[],options=[]";
            out.text("module", &format!("name={name},ver={version},{details}"));
        }
    }),
    Section {
        is_default: false,
        ..section("commandstats", "Commandstats", |source, out| {
            Commands::collect(source).fields(out);
        })
    },
    section("errorstats", "Errorstats", |source, out| {
        Errors::collect(source).fields(out);
    }),
    Section {
        is_default: false,
        ..section("latencystats", "Latencystats", |source, out| {
            Latencies::collect(source).fields(out);
        })
    },
    section("cluster", "Cluster", cluster),
    Section {
        is_default: false,
        ..section("tls", "TLS", |source, out| {
            Tls::collect(source.shared).fields(out)
        })
    },
    Section {
        is_default: false,
        ..section("search", "Search", |source, out| {
            Search::collect(source).fields(out)
        })
    },
    Section {
        is_default: false,
        ..section("databases", "Databases", |source, out| {
            DatabaseUsages::collect(source).fields(out)
        })
    },
    section("keyspace", "Keyspace", |source, out| {
        Keyspace::collect(source).fields(out);
    }),
];

fn cluster(source: &mut Source<'_>, out: &mut Text) {
    let is_cluster = source.mode.is_cluster();
    out.number("cluster_enabled", is_cluster.into());
    if let Some(bus) = Bus::collect(source.shared).filter(|_| is_cluster) {
        bus.fields(out);
    }
    if let Some(databases) = ClusterDatabases::collect(source) {
        databases.fields(out);
    }
    if let Some(settings) = SharedSettings::collect(source.shared) {
        settings.fields(out);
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
fn is_requested(args: Args<'_>, name: &str, is_default: bool) -> bool {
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

fn write<'s>(call: &mut NodeCall<'_>, sections: impl Iterator<Item = &'s Section>) -> Text {
    let mut text = Text::default();
    for section in sections {
        let exists = section.name != "tier" || call.params.has_tier();
        if exists && is_requested(call.args, section.name, section.is_default) {
            text.start_section(section.title);
            (section.write)(&mut call.report(), &mut text);
        }
    }
    text
}

/// Ignores unknown section names, so that newer tools work with older servers.
fn info(call: &mut NodeCall<'_>) -> CommandResult {
    let text = write(call, SECTIONS.iter());
    call.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

/// Renders INFO for the Sentinel port, which exposes only the sections in `names` and one named `extra`. Returns the
/// text and whether the caller must append `extra`, which a plain INFO includes.
pub fn sections(call: &mut NodeCall<'_>, names: &[&str], extra: &str) -> (Text, bool) {
    let named = SECTIONS.iter();
    let text = write(call, named.filter(|section| names.contains(&section.name)));
    (text, is_requested(call.args, extra, true))
}

pub(super) const INFO: Command = Command {
    name: "info",
    arity: -1,
    flags: Flags::LOADING.union(Flags::STALE),
    acl: Acl::DANGEROUS,
    group: Group::Server,
    since: "1.0.0",
    summary: "Returns the server's status and statistics.",
    complexity: "O(1)",
    args: "[section...]",
    tips: &[
        "nondeterministic_output",
        "request_policy:all_shards",
        "response_policy:special",
    ],
    run: Run::Node(info),
    ..Command::DEFAULTS
};

#[cfg(test)]
mod tests {
    use crate::commands::testing::Fixture;

    /// Runs `line` and returns the section titles in its reply.
    fn titles(fixture: &mut Fixture, line: &str) -> Vec<String> {
        let reply = fixture.run(line);
        let titles = reply.lines().filter_map(|line| line.strip_prefix("# "));
        titles.map(str::to_owned).collect()
    }

    #[test]
    fn selects_sections_and_ignores_unknown_names() {
        let mut fixture = Fixture::new();
        let default = titles(&mut fixture, "info");
        assert!(default.iter().any(|title| title == "Errorstats"));
        assert!(!default.iter().any(|title| title == "Commandstats"));
        assert_eq!(titles(&mut fixture, "info default"), default);
        // The fixture has no tier.
        let all = super::SECTIONS.iter().map(|section| section.title);
        let all: Vec<_> = all.filter(|title| *title != "Tier").collect();
        assert_eq!(titles(&mut fixture, "info everything"), all);
        assert_eq!(
            titles(&mut fixture, "info keyspace nothing CPU"),
            ["CPU", "Keyspace"]
        );
        assert_eq!(
            titles(&mut fixture, "info default latencystats").len(),
            default.len() + 1
        );
        assert_eq!(fixture.run("info nothing"), "$0\r\n\r\n");
    }

    #[test]
    fn blank_line_separates_sections() {
        let mut fixture = Fixture::new();
        fixture.run("set k v px 10000");
        fixture.run("set l v");
        assert_eq!(
            fixture.run("info cluster keyspace"),
            "$92\r\n# Cluster\r\ncluster_enabled:0\r\n\r\n# Keyspace\r\n\
             db0:keys=2,expires=1,avg_ttl=10000,subexpiry=0\r\n\r\n"
        );
    }
}
