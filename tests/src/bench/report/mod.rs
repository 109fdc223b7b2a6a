//! Measures the configurations that people deploy, on every server in turn, and writes the manual's tables and the README's chart.

mod alone;
mod chart;
mod clusters;
mod groups;

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::Failure;
use super::servers::{Pinning, ServerSpec};
use super::table::{Table, median, ratio};

const MARKERS: [&str; 2] = [
    "<!-- results: written by the benchmark `report` -->\n",
    "<!-- /results -->",
];

#[derive(Debug, Clone)]
pub struct Plan {
    /// Of each short measurement. The long ones get at most three.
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

/// One quantity, with the samples of each server. A server that it does not apply to has none.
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

    /// Divides the first server's median by the best of the others.
    fn ratio(&self) -> f64 {
        let best = if self.unit == Unit::PerSecond {
            f64::max
        } else {
            f64::min
        };
        let mut medians = self.medians();
        medians.next().unwrap_or(f64::NAN) / medians.fold(f64::NAN, best)
    }

    fn cells(&self) -> Vec<String> {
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
        cells.extend(self.samples.iter().map(cell).chain([ratio(self.ratio())]));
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

type Section = fn(&[ServerSpec], &Plan) -> Result<Vec<Row>, Failure>;

/// The chart shows the first.
const SECTIONS: [(&str, Section); 5] = [
    ("Writes with two replicas and an AOF", groups::writes),
    ("Latency with two replicas and an AOF", groups::latencies),
    ("CPU time of a single node", alone::cpu_times),
    ("Recovery of a group", groups::recovery),
    ("Clusters", clusters::run),
];

/// The results of a run.
#[derive(Debug)]
pub struct Report {
    pub tables: String,
    pub chart: String,
}

impl Report {
    /// Replaces the results in the manual.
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
        let (_, after) = rest
            .split_once(MARKERS[1])
            .ok_or("the page has no end marker")?;
        fs::write(
            page,
            [before, MARKERS[0], &self.tables, MARKERS[1], after].concat(),
        )?;
        Ok(fs::write(docs.join("images/benchmarks.svg"), &self.chart)?)
    }
}

/// Compares the first server with the others.
///
/// # Errors
/// Fails if a server fails.
pub fn run(specs: &[ServerSpec], plan: &Plan, progress: impl Fn(&str)) -> Result<Report, Failure> {
    let names = specs.iter().map(version).collect::<Result<Vec<_>, _>>()?;
    let mut report = Report {
        tables: format!(
            "Measured on {}. Each cell has the median, the least and the greatest of {} rounds.\n",
            host()?,
            plan.rounds
        ),
        chart: String::new(),
    };
    for (title, section) in SECTIONS {
        if !plan.sections.is_empty() && !plan.sections.iter().any(|it| title.starts_with(it)) {
            continue;
        }
        // A section may pin its thread, which the servers of later ones must not inherit.
        let rows = std::thread::scope(|scope| {
            let measure = || section(specs, plan).map_err(|error| format!("{title}: {error}"));
            scope
                .spawn(measure)
                .join()
                .map_err(|_| format!("{title}: a server has failed"))
        })??;
        let headers = ["", "unit"]
            .into_iter()
            .chain(names.iter().map(String::as_str));
        let mut table = Table::new(headers.chain(["ratio"]));
        rows.iter().for_each(|row| table.row(row.cells()));
        let text = format!("\n### {title}\n\n{}", table.text());
        progress(&text);
        report.tables += &text;
        if report.chart.is_empty() {
            report.chart = chart::draw(title, &names, &rows);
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
    fn the_ratio_is_to_the_better_peer() {
        let samples = || vec![vec![9.0, 1.0, 4.0], vec![2.0], vec![8.0], vec![]];
        assert_eq!(Row::new("rate", Unit::PerSecond, samples()).ratio(), 0.5);
        let time = Row::new("time", Unit::Seconds, samples());
        assert_eq!(time.ratio(), 2.0);
        assert_eq!(time.cells()[2], "4.00 (1.00 to 9.00)");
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
