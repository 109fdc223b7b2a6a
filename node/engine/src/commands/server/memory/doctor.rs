//! MEMORY DOCTOR: names unusual uses of memory, and what to do about them.

use crate::report::memory::Memory;

/// Minimum memory usage, in bytes, for a meaningful report.
const USED_MIN: u64 = 5 << 20;
/// Fragmentation up to this many bytes is not reported.
const FRAGMENTATION_MIN: i64 = 10 << 20;
/// Average client buffer size, in bytes, above which an issue is reported.
const BIG_BUFFERS: u64 = 200 << 10;

const EMPTY: &str = "This node uses less than 5 MiB, which is too little to analyse.\n";
const HEALTHY: &str =
    "The peak, the resident memory and the client buffers are in proportion to the data.\n";
const ISSUES_HEADER: &str = "What to check:\n\n";
const PEAK: &str = "- The peak was over 1.5 times the current use. Size the host or container for used_memory_peak, or set maxmemory.\n";
const HIGH_RSS: &str = "- Resident memory is over 1.4 times used_memory. With activedefrag yes, the node compacts its memory by itself. MEMORY PURGE starts a pass now.\n";
const BUFFERS: &str = "- Clients hold over 200 KiB each on average. CLIENT LIST shows the largest under tot-mem; slow subscribers and long pipelines are the usual cause. Bound them with maxmemory-clients or client-output-buffer-limit.\n";

pub(super) fn report(memory: &Memory) -> String {
    if memory.used < USED_MIN {
        return EMPTY.into();
    }
    let mut issues = String::new();
    if memory.peak as f64 / memory.used as f64 > 1.5 {
        issues.push_str(PEAK);
    }
    if memory.fragmentation() > 1.4 && memory.fragmentation_bytes() > FRAGMENTATION_MIN {
        issues.push_str(HIGH_RSS);
    }
    if memory.clients / memory.client_count.max(1) > BIG_BUFFERS {
        issues.push_str(BUFFERS);
    }
    if issues.is_empty() {
        HEALTHY.into()
    } else {
        [ISSUES_HEADER, &issues].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(used: u64, peak: u64, resident: u64) -> Memory {
        Memory {
            used: used << 20,
            peak: peak << 20,
            resident: resident << 20,
            client_count: 2,
            ..Memory::default()
        }
    }

    #[test]
    fn reports_each_issue() {
        assert_eq!(report(&memory(4, 100, 100)), EMPTY);
        assert_eq!(report(&memory(100, 150, 140)), HEALTHY);
        assert_eq!(
            report(&memory(100, 151, 140)),
            [ISSUES_HEADER, PEAK].concat()
        );
        let fragmented = report(&memory(100, 100, 141));
        assert_eq!(fragmented, [ISSUES_HEADER, HIGH_RSS].concat());
        // A high ratio is ignored if few bytes are wasted.
        assert_eq!(report(&memory(10, 10, 20)), HEALTHY);
        let buffered = Memory {
            clients: 400 << 10,
            ..memory(100, 100, 100)
        };
        assert_eq!(report(&buffered), HEALTHY);
        let buffered = Memory {
            clients: 402 << 10,
            ..buffered
        };
        assert_eq!(report(&buffered), [ISSUES_HEADER, BUFFERS].concat());
    }
}
