//! The memory limit of the container or systemd unit that the process runs in.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use super::total_memory;

/// Returns the limit as of the first call, if it is less than the host's memory.
pub fn memory_limit() -> Option<u64> {
    static LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| {
        lowest_limit(|path| fs::read_to_string(path).ok()).filter(|&it| Some(it) < total_memory())
    });
    *LIMIT
}

/// Includes the ancestors, which also finds a container's cgroup when that is mounted as the root.
fn lowest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let files = Path::new(path)
            .ancestors()
            .map(|it| Path::new(root).join(it).join(file));
        files.filter_map(|it| read(&it)?.trim().parse().ok()).min()
    };
    read(Path::new("/proc/self/cgroup"))?
        .lines()
        .filter_map(limit)
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_lowest_limit_in_either_cgroup_version() {
        let files = [
            ("a/b/memory.max", "max\n"),
            ("a/memory.max", "500\n"),
            ("memory.max", "900\n"),
            ("memory/memory.limit_in_bytes", "70\n"),
        ];
        for (own, expected) in [
            ("0::/a/b\n", Some(500)),
            ("0::/\n", Some(900)),
            ("3:cpu:/a\n4:memory:/docker/1\n", Some(70)),
            ("", None),
        ] {
            let read = |path: &Path| match path.strip_prefix("/sys/fs/cgroup") {
                Ok(name) => files
                    .iter()
                    .find(|it| Path::new(it.0) == name)
                    .map(|it| it.1.to_owned()),
                Err(_) => Some(own.to_owned()),
            };
            assert_eq!(lowest_limit(read), expected, "{own}");
        }
    }
}
