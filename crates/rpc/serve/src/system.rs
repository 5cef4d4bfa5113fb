//! Reads the state of this process from Linux: above all, the memory in use and its limits. On
//! other systems, each answer is empty.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use procfs_core::process::{Limit, LimitValue, Limits, MountInfo, MountInfos, Status};
use procfs_core::{FromRead, Meminfo, ProcessCGroups};

use crate::{Budget, ReplyBounds};

/// One limit, and the bytes that count against it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    pub used: u64,
    pub limit: u64,
    /// What has set the limit.
    source: &'static str,
}

const OWN_PROCESS: &str = "/proc/self";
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
        Self::at(Path::new(OWN_PROCESS), setting)
    }

    pub fn at(process: &Path, setting: Option<u64>) -> Self {
        Self {
            process: process.to_owned(),
            groups: groups(process).unwrap_or_default(),
            setting,
        }
    }

    /// Returns all limits as they are now; none if the files cannot be read.
    pub fn read(&self) -> Vec<Reading> {
        let of_groups = self.groups.iter().filter_map(Group::read);
        let of_process = self.read_own().into_iter().flatten();
        of_process.chain(of_groups).collect()
    }

    fn read_own(&self) -> Option<impl Iterator<Item = Reading>> {
        let status = status(&self.process)?;
        let limits = Limits::from_file(self.process.join("limits")).ok();
        let soft = |limit: fn(&Limits) -> Limit| match limit(limits.as_ref()?).soft_limit {
            LimitValue::Value(bytes) => Some(bytes),
            LimitValue::Unlimited => None,
        };

        let own = [
            (self.setting, status.rssanon, "`memory-limit-mib`"),
            (soft(|all| all.max_data_size), status.vmdata, DATA),
            (
                soft(|all| all.max_address_space),
                status.vmsize,
                ADDRESS_SPACE,
            ),
        ];
        Some(own.into_iter().filter_map(|(limit, used_kib, source)| {
            Some(Reading {
                used: used_kib? << 10,
                limit: limit?,
                source,
            })
        }))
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
        Some(Meminfo::from_file("/proc/meminfo").ok()?.mem_total)
    }

    /// Resident bytes of the process, without mapped files.
    pub fn resident_bytes(&self) -> Option<u64> {
        Some(status(&self.process)?.rssanon? << 10)
    }
}

/// Resident bytes of this process, with mapped files.
pub fn resident_set_bytes() -> Option<u64> {
    Some(status(Path::new(OWN_PROCESS))?.vmrss? << 10)
}

/// Returns whether this process ignores SIGHUP, as under `nohup`.
pub fn ignores_hangup() -> Option<bool> {
    // SIGHUP is signal 1, the lowest bit of the mask.
    Some(status(Path::new(OWN_PROCESS))?.sigign & 1 != 0)
}

fn status(process: &Path) -> Option<Status> {
    Status::from_file(process.join("status")).ok()
}

/// The directory of a control group.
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
        let (Self::V1(directory) | Self::V2(directory)) = self;
        let read = |name| fs::read_to_string(directory.join(name)).ok();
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

/// Returns the control groups of the process that can limit its memory, and their ancestors.
fn groups(process: &Path) -> Option<Vec<Group>> {
    let ProcessCGroups(memberships) = FromRead::from_file(process.join("cgroup")).ok()?;
    let mounts = MountInfos::from_file(process.join("mountinfo")).ok()?;

    let of_mount = |mount: &MountInfo| {
        let is_v1 = mount.fs_type == "cgroup" && mount.super_options.contains_key("memory");
        let membership = memberships.iter().find(|membership| {
            let controllers = &membership.controllers;
            let is_v2 = mount.fs_type == "cgroup2" && controllers.is_empty();
            is_v2 || is_v1 && controllers.iter().any(|name| name == "memory")
        })?;

        let below = Path::new(&membership.pathname).strip_prefix(&mount.root);
        let directories = below.ok()?.ancestors();
        let directories = directories.map(|below| mount.mount_point.join(below));
        let group = if is_v1 { Group::V1 } else { Group::V2 };
        Some(directories.map(group).collect::<Vec<_>>())
    };
    Some(mounts.iter().filter_map(of_mount).flatten().collect())
}

/// Returns the number after `name`, with which a line in a file of a control group begins.
fn number(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}
