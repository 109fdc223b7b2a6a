//! Power-loss tests for the metadata store, which holds a node's Raft log and cluster state on disk.
//!
//! The system calls of a committing process are recorded, truncated at a random point and turned into a disk image that
//! lacks some unsynced writes. Every image must open and contain all commits acknowledged before the crash point.
//!
//! ```text
//!   writer.rs ──strace──▶ trace.rs ──operations──▶ disk.rs ──images──▶ mod.rs opens and compares
//!   kills.rs  runs the same writer under `kill -9`
//! ```

mod disk;
mod kills;
mod trace;
mod writer;

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use almandine_storage::Rng;
use almandine_storage::formats::meta_store::MetaStore;

use self::disk::Recording;
use self::writer::{State, WRITER, changes, matches_commit, number};
use crate::process::Tool;

pub use self::kills::{KillsPlan, KillsReport, kill_repeatedly};
pub use self::writer::write;

/// Crash images generated from each recording.
const IMAGES_PER_RECORDING: usize = 250;
/// Commits in one recording.
const COMMITS: u64 = 250;

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// How many images are made and opened.
    pub count: usize,
    /// Seed for the commits, the crash points and the lost writes.
    pub seed: u64,
    pub disk: DiskKind,
    /// Where to save failing recordings and images. The seed alone does not reproduce thread timing.
    pub keep: Option<PathBuf>,
}

/// Whether the simulated disk honours syncs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskKind {
    /// Synced data survives a crash.
    Reliable,
    /// `fdatasync` has no effect, as if the store never called it. The test must detect the loss.
    IgnoresFdatasync,
}

/// Test results.
#[derive(Debug, Default)]
pub struct Report {
    /// Images that were opened.
    pub images: usize,
    /// Images from before the first commit.
    pub empty: usize,
    /// Unsynced sector writes and directory changes that were dropped.
    pub dropped: u64,
    /// Images that did not open or had lost an acknowledged commit.
    pub failures: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report {
            images,
            empty,
            dropped,
            failures,
        } = self;
        write!(
            f,
            "{images} images ({empty} from before the first commit), {dropped} unsynced writes dropped, {} failures",
            failures.len()
        )?;
        failures
            .iter()
            .take(10)
            .try_for_each(|reason| write!(f, "\n  {reason}"))
    }
}

/// Runs `plan`, using this crate's binary `program` as the writer.
///
/// # Errors
/// Fails if the trace cannot be recorded or parsed. Lost commits are listed in the report instead.
pub fn run(plan: &Plan, program: &Path, mut progress: impl FnMut(&str)) -> Result<Report, String> {
    // Fails early, and with the reason, if system calls cannot be recorded.
    Tool::strace();
    let (mut report, mut rng) = (Report::default(), Rng::new(plan.seed));
    while report.images < plan.count {
        let temp = TempDir::new()
            .map_err(|error| format!("cannot create a temporary directory: {error}"))?;
        let seed = rng.bits() >> 16;
        let recording = record(program, &temp, seed)?;
        let states = states(seed);
        let images = IMAGES_PER_RECORDING.min(plan.count - report.images);
        for _ in 0..images {
            let (image, before) = (report.images, rng.clone());
            if let Err(reason) = open_image(
                &recording,
                (seed, &states),
                plan.disk,
                &mut rng,
                &mut report,
            ) {
                let at = format!("recording {seed}, image {image}");
                report.failures.push(format!("{at}: {reason}"));
                if let Some(keep) = &plan.keep {
                    let into = keep.join(format!("{seed}-{image}"));
                    let kept = keep_image(&recording, plan.disk, before, &temp.calls(), &into);
                    kept.map_err(|error| format!("{}: {error}", into.display()))?;
                }
            }
            report.images += 1;
        }
        progress(&report.to_string());
    }
    Ok(report)
}

fn record(program: &Path, temp: &TempDir, seed: u64) -> Result<Recording, String> {
    let (root, log) = (temp.0.join("root"), temp.calls());
    let with_path = |error: std::io::Error| format!("{}: {error}", log.display());
    fs::create_dir(&root).map_err(with_path)?;
    let (seed, commits) = (seed.to_string(), COMMITS.to_string());
    let status = Command::new("strace")
        .args(["-f", "-y", "-xx", "-s", "4194304", "-e", "signal=none"])
        .arg("-e")
        .arg(format!("trace={}", trace::CALLS))
        .arg("-o")
        .arg(&log)
        .arg(program)
        .arg(WRITER)
        .arg(root.join("cluster.db"))
        .args(["--seed", &seed, "--commits", &commits])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .output()
        .map_err(|error| format!("strace: {error}"))?;
    if !status.status.success() {
        return Err(String::from_utf8_lossy(&status.stderr).into_owned());
    }
    let text = fs::read_to_string(&log).map_err(with_path)?;
    let calls = trace::parse(&text)?;
    Recording::of(&calls, &root)
}

/// Returns the expected state after each commit; index 0 is the empty store.
fn states(seed: u64) -> Vec<State> {
    let mut states = vec![State::new()];
    for number in 1..=COMMITS {
        let mut state = states.last().cloned().unwrap_or_default();
        writer::apply(&mut state, &changes(seed, number));
        states.push(state);
    }
    states
}

fn open_image(
    recording: &Recording,
    (seed, states): (u64, &[State]),
    disk: DiskKind,
    rng: &mut Rng,
    report: &mut Report,
) -> Result<(), String> {
    let temp =
        TempDir::new().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let (crash_point, made) = make_image(recording, disk, rng, &temp.0);
    report.dropped += made
        .map_err(|error| format!("crash point {crash_point}: cannot build the image: {error}"))?;
    let dir = temp.0.join("cluster.db");
    let bounds = recording.commit_bounds(crash_point);
    let at = format!(
        "crash point {crash_point}, commit {} acknowledged",
        bounds.acknowledged
    );
    let mut store = MetaStore::open_with_reserved_space(&dir, 0)
        .map_err(|error| format!("{at}: {}", describe(&error)))?;
    let found = store
        .load()
        .map_err(|error| format!("{at}: {}", describe(&error)))?;
    let number = number(&found);
    report.empty += usize::from(number == 0);
    if number < bounds.acknowledged || number > bounds.started {
        return Err(format!("{at}: commit {number} found"));
    }
    let state = usize::try_from(number).ok().and_then(|at| states.get(at));
    if !state.is_some_and(|state| matches_commit(seed, number, state, &found)) {
        return Err(format!("{at}: contents do not match commit {number}"));
    }
    let more = store.commit(&[(b"after".to_vec(), Some(vec![1]))]);
    more.map_err(|error| format!("{at}: cannot commit after recovery: {}", describe(&error)))
}

/// Writes the image for a random crash point to `into`. Returns that point and the number of dropped writes.
fn make_image(
    recording: &Recording,
    disk: DiskKind,
    rng: &mut Rng,
    into: &Path,
) -> (usize, std::io::Result<u64>) {
    let crash_point = recording.random_crash_point(rng);
    (crash_point, recording.image(crash_point, disk, rng, into))
}

/// Saves the trace and the image that `rng` produces to `into`.
fn keep_image(
    recording: &Recording,
    disk: DiskKind,
    mut rng: Rng,
    calls: &Path,
    into: &Path,
) -> std::io::Result<()> {
    let image = into.join("image");
    fs::create_dir_all(&image)?;
    fs::copy(calls, into.join("calls"))?;
    make_image(recording, disk, &mut rng, &image).1.map(drop)
}

fn describe(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

/// A temporary directory, on tmpfs if possible, because opening thousands of images causes many fsyncs.
#[derive(Debug)]
struct TempDir(PathBuf);

impl TempDir {
    fn new() -> std::io::Result<TempDir> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let memory = Path::new("/dev/shm");
        let base = match memory.is_dir() {
            true => memory.to_owned(),
            false => std::env::temp_dir(),
        };
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let dir = base.join(format!("almandine-images-{}-{number}", std::process::id()));
        fs::create_dir(&dir)?;
        Ok(TempDir(dir))
    }

    /// Returns the path of the strace log.
    fn calls(&self) -> PathBuf {
        self.0.join("calls")
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        // Best effort: leftovers are only temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}
