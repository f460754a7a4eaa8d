//! The memory limit of this process, and the division of `memory_bytes` into budgets.
//!
//! A container has a memory limit (its *cgroup*), and the kernel kills a process that exceeds it.
//! The defaults are for a machine with some GiB. If the limit is too small for them, they are
//! reduced. Configured values are never changed.
//!
//! No budget shrinks when `memory_bytes` grows, and the largest event always fits into a message and
//! into an append.

use std::fs;
use std::path::{Component, Path, PathBuf};

use annals_core::limits::MESSAGE_BYTES_MAX;

use crate::Config;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// The share of the limit that budgets may take, in percent. The rest is for the process itself,
/// its connections, memory that no budget covers, and the kernel's file cache. With the memtables
/// that wait for their flush, the budgets then take at most 70 %.
const BUDGETS_PERCENT: u64 = 57;

/// The smallest useful value of `projections_memory_bytes`. It is not one of the node's own
/// budgets.
pub(crate) const ENGINES_BYTES_MIN: u64 = 64 * MIB;

/// From this value on, a limit counts as none: cgroups v1 write such a number for "none", and no
/// machine has so much memory.
pub(crate) const UNLIMITED: u64 = 1 << 60;

/// Returns the memory limit of this process in bytes: the smallest one that applies. None if there
/// is no limit.
pub fn limit() -> Option<u64> {
    limit_below(Path::new("/"))
}

/// The same, with the system's files below this directory.
fn limit_below(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let mounted = root.join("sys/fs/cgroup");
    // `hierarchy:controllers:path`; version 2 is the hierarchy 0, without controllers.
    let limits = groups.lines().filter_map(|line| {
        let mut parts = line.splitn(3, ':');
        let hierarchy = parts.next()?;
        let controllers = parts.next()?;
        let path = parts.next()?;
        if hierarchy == "0" && controllers.is_empty() {
            least(&mounted, path, "memory.max")
        } else if controllers
            .split(',')
            .any(|controller| controller == "memory")
        {
            least(&mounted.join("memory"), path, "memory.limit_in_bytes")
        } else {
            None
        }
    });
    limits.min()
}

/// Returns the smallest limit of a group and its parents. Groups that a container cannot see are
/// skipped: then its own group is the root of what it sees.
fn least(mounted: &Path, path: &str, file: &str) -> Option<u64> {
    let inside: PathBuf = Path::new(path)
        .components()
        .filter(|part| matches!(part, Component::Normal(_)))
        .collect();
    let limit = |group: &Path| {
        fs::read_to_string(mounted.join(group).join(file))
            .ok()?
            .trim()
            .parse::<u64>()
            .ok()
    };
    inside
        .ancestors()
        .filter_map(limit)
        .filter(|limit| *limit < UNLIMITED)
        .min()
}

/// Returns the bytes from a line such as `VmRSS:  1234 kB` of a kernel file.
pub fn proc_bytes(path: &str, key: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    line.split_whitespace()
        .next()?
        .parse::<u64>()
        .ok()
        .map(|kib| kib * 1024)
}

/// The sizes, in bytes, of the caches and buffers that share `memory_bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budgets {
    /// Applied events that RocksDB has not flushed. Up to three more memtables wait for their flush
    /// while the disk is slow. They fit into the rest of a container's limit.
    pub memtable: u64,
    /// RocksDB's cache of its files.
    pub block_cache: u64,
    /// The latest events, for live subscriptions and reads of recently written streams.
    pub ring: u64,
    /// Events that are buffered for readers and subscribers, in addition to 64 KiB for each.
    pub pages: u64,
    /// Partially received messages of all requests.
    pub receive: u64,
    /// Appends that wait to be proposed.
    pub append_queue: u64,
}

/// The bytes of an append with one event of the largest size, in whole MiB.
const LARGEST: u64 = (MESSAGE_BYTES_MAX as u64).next_multiple_of(MIB);

/// The number of times that `append_bytes_max` is planned for. Several appends are received at a time,
/// each with an overhead for its events, and one is copied while it is applied.
const APPEND_COPIES: u64 = 8;

/// The default of `memory_bytes` outside of a small container.
pub(crate) const DEFAULT_BYTES: u64 = Budgets::DEFAULT.total();

/// The smallest value of `memory_bytes`.
pub(crate) const BYTES_MIN: u64 = Budgets::MINIMAL.total() / MIB * MIB;

impl Budgets {
    /// The least with which a node works, although slowly.
    const MINIMAL: Budgets = Budgets {
        memtable: 64 * KIB,
        block_cache: MIB,
        ring: MIB,
        pages: MIB,
        ..Budgets::SMALL
    };

    /// The least that a node gets by default, however small its container is.
    const SMALL: Budgets = Budgets {
        memtable: 4 * MIB,
        block_cache: 4 * MIB,
        ring: 2 * MIB,
        pages: 4 * MIB,
        receive: MESSAGE_BYTES_MAX as u64,
        append_queue: LARGEST,
    };

    const DEFAULT: Budgets = Budgets {
        memtable: 64 * MIB,
        block_cache: 64 * MIB,
        ring: 64 * MIB,
        pages: 256 * MIB,
        receive: 128 * MIB,
        append_queue: 64 * MIB,
    };

    /// Divides this many bytes.
    fn within(bytes: u64) -> Budgets {
        if bytes < Budgets::SMALL.total() {
            return Budgets::between(Budgets::MINIMAL, Budgets::SMALL, bytes, KIB);
        }
        if bytes < DEFAULT_BYTES {
            return Budgets::between(Budgets::SMALL, Budgets::DEFAULT, bytes, MIB);
        }

        // Only the read caches gain from more than the default.
        let quarter = (bytes - DEFAULT_BYTES) / 4;
        Budgets {
            block_cache: Budgets::DEFAULT.block_cache + 3 * quarter,
            ring: Budgets::DEFAULT.ring + quarter,
            ..Budgets::DEFAULT
        }
    }

    /// Gives each budget its `low` size, and a proportional part of the remaining bytes in whole units.
    fn between(low: Budgets, high: Budgets, bytes: u64, unit: u64) -> Budgets {
        let left = bytes.saturating_sub(low.total());
        let wanted = high.total() - low.total();
        let size = |low: u64, high: u64| low + (high - low) * left / wanted / unit * unit;
        Budgets {
            memtable: size(low.memtable, high.memtable),
            block_cache: size(low.block_cache, high.block_cache),
            ring: size(low.ring, high.ring),
            pages: size(low.pages, high.pages),
            receive: size(low.receive, high.receive),
            append_queue: size(low.append_queue, high.append_queue),
        }
    }

    const fn total(&self) -> u64 {
        self.memtable + self.block_cache + self.ring + self.pages + self.receive + self.append_queue
    }
}

impl Config {
    /// Returns the defaults for a process with this memory limit. None: [`Config::default`].
    pub fn defaults_within(limit: Option<u64>) -> Config {
        let mut config = Config::default();
        let Some(limit) = limit else { return config };
        config.projections_memory_bytes =
            (limit / 4 / MIB * MIB).clamp(ENGINES_BYTES_MIN, config.projections_memory_bytes);
        let planned = config.planned_bytes();
        let may_take = limit / 100 * BUDGETS_PERCENT;
        if planned <= may_take {
            return config;
        }

        // The budgets and the largest append shrink in the same proportion.
        let small = Budgets::SMALL.total();
        let least = small + APPEND_COPIES * LARGEST;
        let left = may_take.saturating_sub(least);
        config.memory_bytes = small + ((DEFAULT_BYTES - small) * left).div_ceil(planned - least);
        let above_largest = (config.append_bytes_max - LARGEST) * left / (planned - least);
        config.append_bytes_max = LARGEST + above_largest / MIB * MIB;
        config
    }

    /// Returns the parts of `memory_bytes`. The queue of appends is enlarged to hold the largest one.
    pub fn budgets(&self) -> Budgets {
        let mut budgets = Budgets::within(self.memory_bytes);
        budgets.append_queue = budgets.append_queue.max(self.append_bytes_max);
        budgets
    }

    /// Returns the bytes that the budgets and large appends may take together.
    fn planned_bytes(&self) -> u64 {
        let appends = self.append_bytes_max.saturating_mul(APPEND_COPIES);
        self.budgets().total().saturating_add(appends)
    }
}

/// Logs the planned memory.
pub fn log_budgets(config: &Config) {
    let limit = limit();
    let planned = config.planned_bytes();
    let budgets = config.budgets();
    let mib = |bytes: u64| bytes / MIB;
    tracing::info!(
        limit_mib = limit.map(mib),
        planned_mib = mib(planned),
        memtable_mib = mib(budgets.memtable),
        block_cache_mib = mib(budgets.block_cache),
        ring_mib = mib(budgets.ring),
        receive_mib = mib(budgets.receive),
        append_queue_mib = mib(budgets.append_queue),
        pages_mib = mib(budgets.pages),
        append_max_mib = mib(config.append_bytes_max),
        "memory budgets"
    );
}

/// Returns a warning if the planned memory exceeds that of the container or the machine.
pub fn warning(config: &Config) -> Option<String> {
    let machine = proc_bytes("/proc/meminfo", "MemTotal:");
    let available = [limit(), machine].into_iter().flatten().min()?;
    let planned = config.planned_bytes();
    if planned <= available {
        return None;
    }
    Some(format!(
        "the memory budgets ({} MiB) exceed the {} MiB of this container or machine, so the node \
         may be killed under load; add memory, or lower `memory_bytes` and `append_bytes_max`",
        planned / MIB,
        available / MIB
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let file = root.path().join(name);
            fs::create_dir_all(file.parent().expect("below the root")).expect("made");
            fs::write(file, text).expect("written");
        }
        limit_below(root.path())
    }

    #[test]
    fn the_smallest_limit_of_all_parent_cgroups_applies() {
        let group = ("proc/self/cgroup", "0::/kubepods/pod7/node\n");
        assert_eq!(
            system(&[
                group,
                ("sys/fs/cgroup/kubepods/pod7/node/memory.max", "max\n")
            ]),
            None
        );
        let own = (
            "sys/fs/cgroup/kubepods/pod7/node/memory.max",
            "1073741824\n",
        );
        assert_eq!(system(&[group, own]), Some(1 << 30));
        let around = ("sys/fs/cgroup/kubepods/pod7/memory.max", "536870912\n");
        assert_eq!(system(&[group, own, around]), Some(512 * MIB));
    }

    #[test]
    fn a_container_that_sees_only_its_own_group_finds_it_at_the_root() {
        let root = ("sys/fs/cgroup/memory.max", "536870912\n");
        for path in ["0::/\n", "0::/docker/abc\n", "0::/../../pod\n"] {
            assert_eq!(
                system(&[("proc/self/cgroup", path), root]),
                Some(512 * MIB),
                "{path}"
            );
        }
    }

    #[test]
    fn version_1_is_read_as_well() {
        let group = (
            "proc/self/cgroup",
            "9:cpu,cpuacct:/x\n7:memory:/docker/abc\n0::/docker/abc\n",
        );
        let limit = |text| system(&[group, ("sys/fs/cgroup/memory/memory.limit_in_bytes", text)]);
        assert_eq!(limit("268435456\n"), Some(256 * MIB));
        assert_eq!(limit("9223372036854771712\n"), None, "that is no limit");
        assert_eq!(limit("nonsense"), None);
    }

    #[test]
    fn without_cgroups_there_is_no_limit() {
        assert_eq!(system(&[]), None);
        assert_eq!(system(&[("proc/self/cgroup", "nonsense\n\n::\n")]), None);
    }

    #[test]
    fn defaults_stay_without_a_limit_and_with_a_large_one() {
        assert_eq!(Config::defaults_within(None), Config::default());
        assert_eq!(Config::defaults_within(Some(4 << 30)), Config::default());
    }

    #[test]
    fn the_defaults_fit_a_small_container_and_are_valid() {
        let mut before = 0;
        for limit in [384, 512, 1_024, 2_048] {
            let config = Config::defaults_within(Some(limit * MIB));
            config
                .validate()
                .unwrap_or_else(|error| panic!("{limit} MiB: {error}"));
            let planned = config.planned_bytes();
            assert!(planned <= limit * MIB / 10 * 6, "{limit} MiB: {planned}");
            let with_all_memtables = planned + 3 * config.budgets().memtable;
            assert!(with_all_memtables <= limit * MIB / 10 * 7, "{limit} MiB");
            assert!(planned > before, "{limit} MiB: more where there is more");
            before = planned;
        }
    }

    #[test]
    fn memory_is_divided_among_the_budgets() {
        assert_eq!(Config::default().budgets(), Budgets::DEFAULT);
        assert_eq!(Budgets::within(BYTES_MIN), Budgets::MINIMAL);
        for mib in 36..2_000 {
            let total = Budgets::within(mib * MIB).total();
            assert!(((mib - 6) * MIB..=mib * MIB).contains(&total), "{mib} MiB");
        }
    }

    #[test]
    fn the_largest_append_fits_into_the_queue() {
        let config = Config {
            memory_bytes: BYTES_MIN,
            append_bytes_max: 256 * MIB,
            ..Config::default()
        };
        assert_eq!(config.budgets().append_queue, 256 * MIB);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn more_memory_than_the_machine_has_is_reported() {
        let mut config = Config::defaults_within(Some(1));
        assert_eq!(warning(&config), None);

        config.memory_bytes = UNLIMITED - 1;
        config.validate().expect("valid");
        assert!(warning(&config).is_some());

        config.memory_bytes = u64::MAX;
        assert!(config.validate().is_err());
    }

    #[test]
    fn the_minimum_budgets_are_used_if_nothing_fits() {
        let config = Config::defaults_within(Some(1));
        config.validate().expect("valid");
        assert!(config.planned_bytes() < 192 * MIB);
    }
}
