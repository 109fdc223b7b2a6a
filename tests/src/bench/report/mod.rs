//! Measures the configurations that people deploy, on every server in turn, and writes the manual's tables and the README's chart.

mod alone;
mod chart;
mod clusters;
mod groups;
mod rates;

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use super::Failure;
use super::deployment::{Deployment, Setting, Topology};
use super::servers::{Pinning, ServerSpec};
use super::table::{Table, median, ratio};

const MARKERS: [&str; 2] = [
    "<!-- results: written by the benchmark `report` -->\n",
    "<!-- /results -->",
];
/// Precedes the title of each section.
const HEADING: &str = "\n### ";

#[derive(Debug, Clone)]
pub struct Plan {
    pub rounds: usize,
    pub time: Duration,
    /// The share of the full sizes of datasets and clusters.
    pub scale: f64,
    pub pinning: Pinning,
    /// The first words of the titles of the sections to run; all if empty.
    pub sections: Vec<String>,
}

impl Plan {
    fn scaled(&self, count: usize) -> usize {
        (count as f64 * self.scale).ceil() as usize
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    PerSecond,
    Microseconds,
    Milliseconds,
    Seconds,
    Percent,
    Megabytes,
}

impl Unit {
    fn name(self) -> &'static str {
        match self {
            Unit::PerSecond => "per s",
            Unit::Microseconds => "µs",
            Unit::Milliseconds => "ms",
            Unit::Seconds => "s",
            Unit::Percent => "% of a core",
            Unit::Megabytes => "MB",
        }
    }
}

/// One quantity, with the samples of each column. A column that it does not apply to has none.
#[derive(Debug)]
struct Row {
    name: String,
    unit: Unit,
    samples: Vec<Vec<f64>>,
}

impl Row {
    fn new(name: impl Into<String>, unit: Unit, samples: Vec<Vec<f64>>) -> Row {
        Row {
            name: name.into(),
            unit,
            samples,
        }
    }

    fn medians(&self) -> impl Iterator<Item = f64> {
        self.samples.iter().map(|it| median(it.iter().copied()))
    }

    /// Divides the first column's median by the best of those in `columns`.
    fn ratio(&self, columns: Range<usize>) -> f64 {
        let best = if self.unit == Unit::PerSecond {
            f64::max
        } else {
            f64::min
        };
        let medians = Vec::from_iter(self.medians());
        medians[0] / medians[columns].iter().copied().fold(f64::NAN, best)
    }

    fn cells(&self, ratios: &[Ratio]) -> Vec<String> {
        let cell = |samples: &Vec<f64>| match samples[..] {
            [] => "-".to_owned(),
            [only] => number(only),
            _ => {
                let [least, most] =
                    [f64::min, f64::max].map(|pick| samples.iter().copied().fold(f64::NAN, pick));
                let middle = median(samples.iter().copied());
                format!("{} ({} to {})", number(middle), number(least), number(most))
            }
        };
        let mut cells = vec![self.name.clone(), self.unit.name().to_owned()];
        cells.extend(self.samples.iter().map(cell));
        cells.extend(
            ratios
                .iter()
                .map(|it| ratio(self.ratio(it.columns.clone()))),
        );
        cells
    }
}

/// Formats about three significant digits.
fn number(value: f64) -> String {
    match value {
        1e5.. => format!("{:.0}k", value / 1e3),
        1e3.. => format!("{:.1}k", value / 1e3),
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Measures `N` quantities on each subject in turn, and returns the samples of each quantity. The order rotates, because a server
/// inherits the caches of the previous one.
fn interleave<T, const N: usize>(
    subjects: &mut [T],
    rounds: usize,
    mut measure: impl FnMut(&mut T) -> Result<[f64; N], Failure>,
) -> Result<[Vec<Vec<f64>>; N], Failure> {
    let count = subjects.len();
    let mut samples = [(); N].map(|()| vec![Vec::new(); count]);
    for at in (0..rounds).flat_map(|round| (round..round + count).map(|it| it % count)) {
        for (quantity, value) in samples.iter_mut().zip(measure(&mut subjects[at])?) {
            quantity[at].push(value);
        }
    }
    Ok(samples)
}

/// A server with a setting.
struct Column {
    spec: ServerSpec,
    setting: Setting,
}

impl Column {
    fn new(spec: &ServerSpec, setting: Setting) -> Column {
        let spec = spec.clone();
        Column { spec, setting }
    }
}

fn deploy(columns: &[Column], topology: Topology) -> Result<Vec<Deployment>, Failure> {
    let start = |it: &Column| Deployment::start(&it.spec, it.setting, topology);
    columns.iter().map(start).collect()
}

/// For a section that leaves the settings to the harness, which starts every server like a cache.
fn specs_of(columns: &[Column]) -> Vec<ServerSpec> {
    columns.iter().map(|it| it.spec.clone()).collect()
}

/// The servers that one ratio compares the first server with.
#[derive(Debug, Clone, Copy)]
enum Baseline {
    Peers(Setting),
    Itself(Setting),
}

/// A column of ratios, and the columns of its baseline.
struct Ratio {
    header: String,
    columns: Range<usize>,
}

type Measure = fn(&[Column], &Plan) -> Result<Vec<Row>, Failure>;

struct Section {
    title: &'static str,
    /// Of the first server.
    setting: Setting,
    baselines: &'static [Baseline],
    measure: Measure,
}

const PEER_DEFAULTS: Baseline = Baseline::Peers(Setting::Defaults);
const PEERS_WITH_FSYNC: Baseline = Baseline::Peers(Setting::Fsync);
const PEER_CACHES: Baseline = Baseline::Peers(Setting::Cache);

/// The chart shows the first.
const SECTIONS: [Section; 8] = [
    Section {
        title: "Defaults with two replicas",
        setting: Setting::Defaults,
        baselines: &[PEER_DEFAULTS, PEERS_WITH_FSYNC],
        measure: |columns, plan| rates::run(columns, plan, Topology::TwoReplicas),
    },
    Section {
        title: "Defaults on one node",
        setting: Setting::Defaults,
        baselines: &[PEER_DEFAULTS, PEERS_WITH_FSYNC],
        measure: |columns, plan| rates::run(columns, plan, Topology::OneNode),
    },
    Section {
        title: "Caches with two replicas",
        setting: Setting::Cache,
        baselines: &[PEER_CACHES],
        measure: |columns, plan| rates::run(columns, plan, Topology::TwoReplicas),
    },
    Section {
        title: "Caches on one node",
        setting: Setting::Cache,
        baselines: &[PEER_CACHES],
        measure: |columns, plan| rates::run(columns, plan, Topology::OneNode),
    },
    Section {
        title: "Latency with two replicas",
        setting: Setting::Defaults,
        baselines: &[
            PEER_DEFAULTS,
            PEERS_WITH_FSYNC,
            Baseline::Itself(Setting::Cache),
        ],
        measure: groups::latencies,
    },
    Section {
        title: "CPU time of a single node",
        setting: Setting::Cache,
        baselines: &[PEER_CACHES],
        measure: |columns, plan| alone::cpu_times(&specs_of(columns), plan),
    },
    Section {
        title: "Recovery of a group",
        setting: Setting::Defaults,
        // With their defaults, the peers have no AOF to restart from.
        baselines: &[PEERS_WITH_FSYNC],
        measure: groups::recovery,
    },
    Section {
        title: "Clusters",
        setting: Setting::Cache,
        baselines: &[PEER_CACHES],
        measure: |columns, plan| clusters::run(&specs_of(columns), plan),
    },
];

/// The results of one section.
struct Results {
    /// The header of each column.
    servers: Vec<String>,
    ratios: Vec<Ratio>,
    rows: Vec<Row>,
}

impl Results {
    fn table(&self) -> String {
        let servers = self.servers.iter().map(String::as_str);
        let ratios = self.ratios.iter().map(|it| it.header.as_str());
        let mut table = Table::new(["", "unit"].into_iter().chain(servers).chain(ratios));
        for row in &self.rows {
            table.row(row.cells(&self.ratios));
        }
        table.text()
    }
}

impl Section {
    fn run(&self, specs: &[ServerSpec], plan: &Plan) -> Result<Results, Failure> {
        let (first, peers) = specs.split_first().ok_or("no server to measure")?;
        let (mut columns, mut ratios) = (vec![Column::new(first, self.setting)], Vec::new());
        for baseline in self.baselines {
            let (compared, setting) = match *baseline {
                Baseline::Peers(setting) => (peers, setting),
                Baseline::Itself(setting) => (&specs[..1], setting),
            };
            let start = columns.len();
            columns.extend(compared.iter().map(|spec| Column::new(spec, setting)));
            ratios.push(Ratio {
                header: match self.baselines {
                    [_] => "ratio".to_owned(),
                    _ => format!("ratio to {setting}"),
                },
                columns: start..columns.len(),
            });
        }
        let servers = columns.iter().map(|it| self.header(it));
        let servers = servers.collect::<Result<Vec<_>, _>>()?;
        // A section may pin its thread, which the servers of later ones must not inherit.
        let rows = std::thread::scope(|scope| {
            let measure = || (self.measure)(&columns, plan).map_err(|error| error.to_string());
            scope
                .spawn(measure)
                .join()
                .map_err(|_| "a server has failed")
        })??;
        Ok(Results {
            servers,
            ratios,
            rows,
        })
    }

    fn header(&self, column: &Column) -> Result<String, Failure> {
        let version = version(&column.spec)?;
        Ok(match column.setting == self.setting {
            true => version,
            false => format!("{version}, {}", column.setting),
        })
    }
}

/// The results of a run.
#[derive(Debug)]
pub struct Report {
    /// The sections that ran. Each names its host and versions, so that it stays true next to those of another run.
    pub tables: String,
    /// Present if the first section ran.
    chart: Option<String>,
}

impl Report {
    /// Replaces the sections that ran in the manual, and keeps the others.
    ///
    /// # Errors
    /// Fails if its files cannot be written.
    pub fn write(&self) -> Result<(), Failure> {
        let docs = Path::new(crate::DIR).join("../docs");
        let page = docs.join("performance.md");
        let text = fs::read_to_string(&page)?;
        let (before, rest) = text
            .split_once(MARKERS[0])
            .ok_or("the page has no start marker")?;
        let (old, after) = rest
            .split_once(MARKERS[1])
            .ok_or("the page has no end marker")?;
        let tables = merge(old, &self.tables);
        fs::write(
            page,
            [before, MARKERS[0], &tables, MARKERS[1], after].concat(),
        )?;
        if let Some(chart) = &self.chart {
            fs::write(docs.join("images/benchmarks.svg"), chart)?;
        }
        Ok(())
    }
}

/// Returns the text of each of [`SECTIONS`] from `new`, or else from `old`.
fn merge(old: &str, new: &str) -> String {
    let mut merged = String::new();
    for section in &SECTIONS {
        let mut texts = new.split(HEADING).chain(old.split(HEADING));
        if let Some(text) = texts.find(|it| it.lines().next() == Some(section.title)) {
            merged.extend([HEADING, text]);
        }
    }
    merged
}

/// Returns the sections whose titles start with one of `names`, or all if there is no name.
fn select(names: &[String]) -> Result<Vec<&'static Section>, Failure> {
    let all: &'static [Section] = &SECTIONS;
    let is_known = |name: &str| all.iter().any(|it| it.title.starts_with(name));
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(format!("no section starts with {name}").into());
    }
    let is_named = |title: &str| names.iter().any(|name| title.starts_with(name.as_str()));
    Ok(Vec::from_iter(
        all.iter()
            .filter(|it| names.is_empty() || is_named(it.title)),
    ))
}

/// Compares the first server with the others.
///
/// # Errors
/// Fails if a server fails, or the plan names an unknown section.
pub fn run(specs: &[ServerSpec], plan: &Plan, progress: impl Fn(&str)) -> Result<Report, Failure> {
    let origin = format!("Measured on {}, in {} rounds.", host()?, plan.rounds);
    let mut report = Report {
        tables: String::new(),
        chart: None,
    };
    for section in select(&plan.sections)? {
        let title = section.title;
        let results = section
            .run(specs, plan)
            .map_err(|error| format!("{title}: {error}"))?;
        let text = format!("{HEADING}{title}\n\n{origin}\n\n{}", results.table());
        progress(&text);
        report.tables += &text;
        if title == SECTIONS[0].title {
            report.chart = Some(chart::draw(title, &results.servers, &results.rows));
        }
    }
    Ok(report)
}

fn version(spec: &ServerSpec) -> Result<String, Failure> {
    let server = spec.builder.clone().run()?;
    let info = server
        .client()
        .line("INFO server")?
        .text()
        .unwrap_or_default();
    let names = ["Almandine", "Valkey", "Redis"].into_iter();
    let mut versions = names.filter_map(|name| {
        let version = crate::resp::info_field(&info, &format!("{}_version", name.to_lowercase()))?;
        Some(format!("{name} {version}"))
    });
    Ok(versions.next().ok_or("INFO has no version")?)
}

fn host() -> Result<String, Failure> {
    let cpus = fs::read_to_string("/proc/cpuinfo")?;
    let models = cpus
        .lines()
        .filter_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = models
        .map(|(_, model)| model)
        .next()
        .unwrap_or("an unknown CPU");
    let release = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let kernel = release.split(['-', '\n']).next().unwrap_or_default();
    Ok(format!(
        "{} cores ({model}) with Linux {kernel}",
        std::thread::available_parallelism()?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ratio_is_to_the_better_peer_of_its_baseline() {
        let samples = || vec![vec![9.0, 1.0, 4.0], vec![2.0], vec![8.0], vec![], vec![1.0]];
        let rate = Row::new("rate", Unit::PerSecond, samples());
        assert_eq!(rate.ratio(1..4), 0.5);
        assert_eq!(rate.ratio(4..5), 4.0);
        let time = Row::new("time", Unit::Seconds, samples());
        assert_eq!(time.ratio(1..4), 2.0);
        assert_eq!(time.cells(&[])[2], "4.00 (1.00 to 9.00)");
    }

    #[test]
    fn a_run_replaces_only_its_sections() {
        let text = |at: usize, run: &str| format!("{HEADING}{}\n\n{run}\n", SECTIONS[at].title);
        let old = [text(1, "old"), text(2, "old")].concat();
        let new = [text(0, "new"), text(2, "new")].concat();
        let merged = [text(0, "new"), text(1, "old"), text(2, "new")].concat();
        assert_eq!(merge(&old, &new), merged);
    }

    #[test]
    fn sections_are_selected_by_the_start_of_their_titles() {
        let count = |name: &str| select(&[name.to_owned()]).ok().map(|it| it.len());
        assert_eq!(count("Defaults"), Some(2));
        assert_eq!(count("Caches on"), Some(1));
        assert_eq!(count("Unknown"), None);
    }

    #[test]
    fn each_round_starts_with_another_server() {
        let mut turn = 0.0;
        let samples = interleave(&mut [(); 3], 2, |()| {
            turn += 1.0;
            Ok([turn])
        });
        assert_eq!(
            samples.expect("no failure"),
            [[[1.0, 6.0], [2.0, 4.0], [3.0, 5.0]]]
        );
    }
}
