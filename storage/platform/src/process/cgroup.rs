//! The memory and CPU limits of the container or systemd unit that the process runs in.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use super::total_memory;
use crate::fs::is_out_of_files;

/// A limit can change at any time, but reading it opens too many files to do so for every INFO.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the size at which the kernel kills or throttles the process, if it is less than the host's memory.
pub fn memory_limit() -> Option<u64> {
    static LAST: Mutex<Option<(Instant, Option<u64>)>> = Mutex::new(None);
    let lock = || LAST.lock().unwrap_or_else(PoisonError::into_inner);
    let last = *lock();
    let is_fresh = last.is_some_and(|(read_at, _)| read_at.elapsed() < REFRESH_INTERVAL);
    if !is_fresh && let Ok(limit) = lowest_limit(|path| fs::read_to_string(path)) {
        let limit = limit.filter(|&it| Some(it) < total_memory());
        *lock() = Some((Instant::now(), limit));
        return limit;
    }
    last.and_then(|(_, limit)| limit)
}

/// Includes the ancestors, which also finds a container's cgroup when that is mounted as the root. Fails if the limit is
/// unknown, as when the process is out of file descriptors.
fn lowest_limit(read: impl Fn(&Path) -> io::Result<String>) -> io::Result<Option<u64>> {
    let read_if_visible = |path: &Path| match read(path) {
        Err(error) if is_out_of_files(&error) => Err(error),
        result => Ok(result.unwrap_or_default()),
    };
    let mut limits = Vec::new();
    for line in read(Path::new("/proc/self/cgroup"))?.lines() {
        let fields = line.split_once(':').and_then(|it| it.1.split_once(":/"));
        let (root, own, names) = match fields {
            Some(("", own)) => ("/sys/fs/cgroup", own, &["memory.max", "memory.high"][..]),
            Some(("memory", own)) => ("/sys/fs/cgroup/memory", own, &["memory.limit_in_bytes"][..]),
            _ => continue,
        };
        // Version 1 also reports the limits of invisible ancestors. That file is slow to read for a large cgroup, and the
        // innermost one covers the others.
        let mut needs_statistics = root.ends_with("memory");
        for dir in Path::new(own).ancestors() {
            let dir = Path::new(root).join(dir);
            for name in names {
                limits.push(read_if_visible(&dir.join(name))?.trim().parse().ok());
            }
            if needs_statistics {
                let statistics = read_if_visible(&dir.join("memory.stat"))?;
                needs_statistics = statistics.is_empty();
                limits.push(hierarchical_limit(&statistics));
            }
        }
    }
    Ok(limits.into_iter().flatten().min())
}

/// Returns the CPU quota in cores, if there is one.
pub(super) fn cpu_quota() -> Option<f64> {
    lowest_quota(|path| fs::read_to_string(path).ok())
}

fn lowest_quota(read: impl Fn(&Path) -> Option<String>) -> Option<f64> {
    // Without a quota, the first number is `max` or -1.
    let cores = |quota: &str, period: &str| {
        let number = |text: &str| text.trim().parse::<u64>().ok();
        Some(number(quota)? as f64 / number(period)? as f64)
    };
    let version_2 = |dir: &Path| {
        let text = read(&Path::new("/sys/fs/cgroup").join(dir).join("cpu.max"))?;
        let (quota, period) = text.split_once(' ')?;
        cores(quota, period)
    };
    let version_1 = |dir: &Path| {
        let read = |name: &str| read(&Path::new("/sys/fs/cgroup/cpu").join(dir).join(name));
        cores(&read("cpu.cfs_quota_us")?, &read("cpu.cfs_period_us")?)
    };
    let mut quotas = Vec::new();
    for line in read(Path::new("/proc/self/cgroup"))?.lines() {
        let fields = line.split_once(':').and_then(|it| it.1.split_once(":/"));
        let Some((controllers, own)) = fields else {
            continue;
        };
        let dirs = Path::new(own).ancestors();
        if controllers.is_empty() {
            quotas.extend(dirs.filter_map(version_2));
        } else if controllers.split(',').any(|it| it == "cpu") {
            quotas.extend(dirs.filter_map(version_1));
        }
    }
    quotas.into_iter().reduce(f64::min)
}

fn hierarchical_limit(statistics: &str) -> Option<u64> {
    let mut lines = statistics.lines();
    let value = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?;
    value.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [(&str, &str); 9] = [
        ("a/b/memory.max", "max\n"),
        ("a/b/memory.high", "max\n"),
        ("a/throttled/memory.high", "400\n"),
        ("a/memory.max", "500\n"),
        ("memory.max", "900\n"),
        ("memory/memory.limit_in_bytes", "70\n"),
        ("memory/memory.stat", "hierarchical_memory_limit 70\n"),
        ("memory/task/memory.limit_in_bytes", "9223372036854771712\n"),
        (
            "memory/task/memory.stat",
            "rss 1\nhierarchical_memory_limit 60\nhierarchical_memsw_limit 80\n",
        ),
    ];

    /// Every file that `FILES` lacks fails with `error`.
    fn limit(own: &str, error: i32) -> io::Result<Option<u64>> {
        lowest_limit(|path| match path.strip_prefix("/sys/fs/cgroup") {
            Ok(name) => (FILES.iter().find(|it| Path::new(it.0) == name))
                .map(|it| it.1.to_owned())
                .ok_or(io::Error::from_raw_os_error(error)),
            Err(_) => Ok(own.to_owned()),
        })
    }

    #[test]
    fn finds_the_lowest_limit_in_either_cgroup_version() {
        for (own, expected) in [
            ("0::/a/b\n", Some(500)),
            ("0::/a/throttled\n", Some(400)),
            ("0::/\n", Some(900)),
            ("3:cpu:/a\n4:memory:/docker/1\n", Some(70)),
            ("4:memory:/task/container\n", Some(60)),
            ("", None),
        ] {
            assert_eq!(limit(own, libc::ENOENT).unwrap(), expected, "{own}");
        }
    }

    #[test]
    fn finds_the_lowest_cpu_quota_in_either_cgroup_version() {
        let files = [
            ("a/b/cpu.max", "max 100000\n"),
            ("a/small/cpu.max", "25000 100000\n"),
            ("a/cpu.max", "100000 50000\n"),
            ("cpu/c/d/cpu.cfs_quota_us", "-1\n"),
            ("cpu/c/d/cpu.cfs_period_us", "100000\n"),
            ("cpu/c/cpu.cfs_quota_us", "50000\n"),
            ("cpu/c/cpu.cfs_period_us", "100000\n"),
        ];
        for (own, expected) in [
            ("0::/a/b\n", Some(2.0)),
            ("0::/a/small\n", Some(0.25)),
            ("2:cpu,cpuacct:/c/d\n0::/\n", Some(0.5)),
            ("3:cpuset:/c\n0::/\n", None),
        ] {
            let quota = lowest_quota(|path| match path.strip_prefix("/sys/fs/cgroup") {
                Ok(name) => {
                    let file = files.iter().find(|it| Path::new(it.0) == name);
                    file.map(|it| it.1.to_owned())
                }
                Err(_) => Some(own.to_owned()),
            });
            assert_eq!(quota, expected, "{own}");
        }
    }

    #[test]
    fn a_lack_of_descriptors_is_not_taken_for_the_lack_of_a_limit() {
        assert!(limit("0::/other\n", libc::EMFILE).is_err());
    }
}
