//! The memory limit of this process, and defaults that fit into it.
//!
//! A container has a memory limit (its *cgroup*), and the kernel kills a process that exceeds it.
//! The defaults of the memory budgets are for a machine with some GiB. If the limit is too small
//! for them, all budgets that are not configured are reduced. Configured ones are never changed.

use std::fs;
use std::path::{Component, Path, PathBuf};

use annals_core::limits::MESSAGE_BYTES_MAX;

use crate::Config;

const MIB: u64 = 1024 * 1024;

/// The share of the limit that budgets may take, in percent. The rest is for the process itself,
/// its connections, memory that no budget covers, and the kernel's file cache.
const BUDGETS_PERCENT: u64 = 60;

/// The smallest useful value of `projections_memory_bytes`. It is not one of the node's own
/// budgets.
pub(crate) const ENGINES_BYTES_MIN: u64 = 64 * MIB;

/// From this value on, a limit counts as none: cgroups v1 write such a number for "none", and no
/// machine has so much memory.
const UNLIMITED: u64 = 1 << 60;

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

/// An option that is a memory budget.
struct Budget {
    of: fn(&mut Config) -> &mut u64,
    /// The smallest useful value, in bytes.
    least: u64,
    /// The number of times that this memory may be used.
    times: u64,
}

/// All memory budgets. Even at their minimum, the largest event fits into a message and an append.
const BUDGETS: [Budget; 7] = [
    // Up to three more wait for their flush while the disk is slow. They fit into the rest of the limit.
    Budget {
        of: |config| &mut config.memtable_bytes,
        least: 4 * MIB,
        times: 1,
    },
    Budget {
        of: |config| &mut config.block_cache_bytes,
        least: 4 * MIB,
        times: 1,
    },
    Budget {
        of: |config| &mut config.ring_bytes,
        least: 2 * MIB,
        times: 1,
    },
    Budget {
        of: |config| &mut config.pages_bytes_max,
        least: 4 * MIB,
        times: 1,
    },
    Budget {
        of: |config| &mut config.receive_bytes_max,
        least: MESSAGE_BYTES_MAX as u64,
        times: 1,
    },
    Budget {
        of: |config| &mut config.append_queue_bytes,
        least: LARGEST,
        times: 1,
    },
    // Several are received at a time, each with an overhead for its events, and one is copied while it is
    // applied.
    Budget {
        of: |config| &mut config.append_bytes_max,
        least: LARGEST,
        times: 8,
    },
];

/// The bytes of an append with one event of the largest size, in whole MiB.
const LARGEST: u64 = (MESSAGE_BYTES_MAX as u64).next_multiple_of(MIB);

impl Config {
    /// Returns the defaults for a process with this memory limit. None: [`Config::default`].
    ///
    /// Each budget gets its minimum, and a proportional part of the rest.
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
        let least: u64 = BUDGETS
            .iter()
            .map(|budget| budget.least * budget.times)
            .sum();
        let left = may_take.saturating_sub(least);
        let wanted = planned - least;
        for Budget { of, least, .. } in BUDGETS {
            let bytes = of(&mut config);
            // `left` is below `wanted`, so this reduces the budget.
            let part = u128::from(*bytes - least) * u128::from(left) / u128::from(wanted);
            *bytes = least + u64::try_from(part).unwrap_or(0) / MIB * MIB;
        }
        config
    }

    /// Returns the bytes that all budgets may take together.
    pub fn planned_bytes(&self) -> u64 {
        let mut config = self.clone();
        let taken = BUDGETS.map(|budget| (budget.of)(&mut config).saturating_mul(budget.times));
        taken.into_iter().fold(0, u64::saturating_add)
    }
}

/// Logs the planned memory, and warns if it exceeds the limit.
pub fn log_budgets(config: &Config) {
    let limit = limit();
    let planned = config.planned_bytes();
    let mib = |bytes: u64| bytes / MIB;
    tracing::info!(
        limit_mib = limit.map(mib),
        planned_mib = mib(planned),
        memtable_mib = mib(config.memtable_bytes),
        block_cache_mib = mib(config.block_cache_bytes),
        ring_mib = mib(config.ring_bytes),
        receive_mib = mib(config.receive_bytes_max),
        append_queue_mib = mib(config.append_queue_bytes),
        pages_mib = mib(config.pages_bytes_max),
        append_max_mib = mib(config.append_bytes_max),
        "memory budgets"
    );
    if let Some(limit) = limit.filter(|limit| planned > *limit) {
        tracing::warn!(
            limit_mib = mib(limit),
            planned_mib = mib(planned),
            "the memory budgets exceed the container's limit, so the node may be killed under \
             load; raise the limit, or reset the memory options to their defaults"
        );
    }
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
            let with_all_memtables = planned + 3 * config.memtable_bytes;
            assert!(with_all_memtables <= limit * MIB / 10 * 7, "{limit} MiB");
            assert!(planned > before, "{limit} MiB: more where there is more");
            before = planned;
        }
    }

    #[test]
    fn the_minimum_budgets_are_used_if_nothing_fits() {
        let config = Config::defaults_within(Some(1));
        config.validate().expect("valid");
        assert!(config.planned_bytes() < 192 * MIB);
    }
}
