//! Reads the memory in use and its limits from Linux. Other systems have neither.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use crate::{Budget, ReplyBounds};

/// One limit, and the bytes that count against it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    pub used: u64,
    pub limit: u64,
    /// What has set the limit.
    source: &'static str,
}

const DATA: &str = "RLIMIT_DATA";
const ADDRESS_SPACE: &str = "RLIMIT_AS";

impl Reading {
    /// Returns whether the limit counts memory that is mapped but was never used.
    pub fn counts_reserved(self) -> bool {
        self.source == DATA || self.is_of_address_space()
    }

    pub fn is_of_address_space(self) -> bool {
        self.source == ADDRESS_SPACE
    }

    /// The bytes that threads, caches and the budget are fitted into. Most of an address space goes
    /// to the program's code, and to what the allocator reserves for each thread.
    pub fn usable(self) -> u64 {
        if self.is_of_address_space() {
            return self.limit / 4;
        }
        self.limit
    }

    pub fn percent(self) -> u64 {
        self.used.saturating_mul(100) / self.limit.max(1)
    }
}

impl fmt::Display for Reading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let used = self.used >> 20;
        let limit = self.limit >> 20;
        let source = self.source;
        write!(f, "{used} MiB are in use, and {source} allows {limit} MiB")
    }
}

/// The limits of this process.
#[derive(Debug)]
pub struct System {
    /// `/proc/self`.
    process: PathBuf,
    /// The control group of the process and its ancestors. Each may get a limit at any time.
    groups: Vec<Group>,
    setting: Option<u64>,
}

impl System {
    /// `setting` is a further limit of the resident bytes.
    pub fn new(setting: Option<u64>) -> Self {
        Self::at(Path::new("/proc/self"), setting)
    }

    pub fn at(process: &Path, setting: Option<u64>) -> Self {
        let read = |name| fs::read_to_string(process.join(name)).unwrap_or_default();
        Self {
            process: process.to_owned(),
            groups: groups(&read("cgroup"), &read("mountinfo")),
            setting,
        }
    }

    /// Returns all limits as they are now; none if the files cannot be read.
    pub fn read(&self) -> Vec<Reading> {
        let read = |name| fs::read_to_string(self.process.join(name)).unwrap_or_default();
        let status = read("status");
        let limits = read("limits");
        let own = [
            (self.setting, "RssAnon:", "`memory-limit-mib`"),
            (number(&limits, "Max data size"), "VmData:", DATA),
            (
                number(&limits, "Max address space"),
                "VmSize:",
                ADDRESS_SPACE,
            ),
        ];
        let own = own.into_iter().filter_map(|(limit, field, source)| {
            Some(Reading {
                used: number(&status, field)? << 10,
                limit: limit?,
                source,
            })
        });
        own.chain(self.groups.iter().filter_map(Group::read))
            .collect()
    }

    /// Fits the budget of the process into the limits as they are now.
    pub fn fit_budget(&self, bounds: ReplyBounds) {
        let readings = self.read();
        let free = |reading: &Reading| {
            // The allocator reuses what is mapped and not resident.
            let resident = reading.counts_reserved().then(|| self.resident_bytes());
            let used = resident.flatten().unwrap_or(reading.used);
            reading.usable().saturating_sub(used)
        };
        let limit = readings.iter().map(|reading| reading.usable()).min();
        let free = readings.iter().map(free).min();

        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        match limit.zip(free) {
            Some((limit, free)) => Budget::of_process().fit(size(limit), size(free), bounds),
            None => Budget::of_process().lift(),
        }
    }

    /// Bytes of physical memory.
    pub fn machine_bytes() -> Option<u64> {
        Some(number(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")? << 10)
    }

    /// Resident bytes of the process, without mapped files.
    pub fn resident_bytes(&self) -> Option<u64> {
        let status = fs::read_to_string(self.process.join("status")).ok()?;
        Some(number(&status, "RssAnon:")? << 10)
    }
}

/// The folder of a control group.
#[derive(Debug)]
enum Group {
    V1(PathBuf),
    V2(PathBuf),
}

/// Version 1 shows a number near 2^63 if there is no limit.
const NO_LIMIT: u64 = 1 << 60;

impl Group {
    /// Counts all processes of the group, and files in memory (tmpfs), but no page cache.
    fn read(&self) -> Option<Reading> {
        let (Self::V1(folder) | Self::V2(folder)) = self;
        let read = |name| fs::read_to_string(folder.join(name)).ok();
        let limit_in = |name| number(&read(name)?, "");
        let (limit, fields): (_, &[&str]) = match self {
            // This one includes ancestors that a container cannot see.
            Self::V1(_) => (
                number(&read("memory.stat")?, "hierarchical_memory_limit ")?,
                &["total_rss ", "total_shmem "],
            ),
            // Above `memory.high` the kernel throttles the process until it is of no use.
            Self::V2(_) => (
                ["memory.max", "memory.high"]
                    .into_iter()
                    .filter_map(limit_in)
                    .min()?,
                &["anon ", "shmem ", "slab_unreclaimable ", "sock "],
            ),
        };
        if limit >= NO_LIMIT {
            return None;
        }

        let stat = read("memory.stat")?;
        Some(Reading {
            used: fields.iter().filter_map(|name| number(&stat, name)).sum(),
            limit,
            source: "the control group",
        })
    }
}

/// Returns the groups of the process and their ancestors, by `/proc/self/{cgroup,mountinfo}`.
fn groups(memberships: &str, mounts: &str) -> Vec<Group> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let of_mount = |line: &str| {
        let fields: Vec<&str> = line.split(' ').collect();
        let [_, _, _, root, point, .., kind, _, options] = fields[..] else {
            return None;
        };
        let is_v1 = kind == "cgroup" && has_memory(options);
        let path = memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_v2 = kind == "cgroup2" && controllers.is_empty();
            (is_v2 || is_v1 && has_memory(controllers)).then_some(path)
        })?;
        let below = Path::new(path).strip_prefix(root).ok()?.ancestors();
        let folders = below.map(|below| Path::new(point).join(below));
        let group = if is_v1 { Group::V1 } else { Group::V2 };
        Some(folders.map(group).collect::<Vec<_>>())
    };
    mounts.lines().filter_map(of_mount).flatten().collect()
}

/// Returns the number after `name`, with which a line begins.
fn number(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}
