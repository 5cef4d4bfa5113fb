//! The memory limits of a process, from files as Linux has them.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;

use dynamokv_serve::system::System;

fn write(directory: &Path, name: &str, text: &str) {
    let path = directory.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

fn limits(process: &Path) -> Vec<(u64, u64)> {
    let readings = System::at(process, None).read().into_iter();
    readings.map(|each| (each.used, each.limit)).collect()
}

#[test]
fn a_control_group_counts_with_its_ancestors_and_without_the_page_cache() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let shown = directory.path().display();
    assert_eq!(limits(at), []);
    write(at, "cgroup", "0::/pod/node\n");
    let mount = format!("30 25 0:26 / {shown}/v2 rw shared:4 - cgroup2 cgroup2 rw\n");
    write(at, "mountinfo", &mount);
    for (group, limit) in [("v2/pod", "1000\n"), ("v2/pod/node", "max\n")] {
        write(&at.join(group), "memory.max", limit);
        let stat = "anon_thp 7\nanon 300\nfile 600\nshmem 20\n";
        write(&at.join(group), "memory.stat", stat);
    }
    assert_eq!(limits(at), [(320, 1_000)]);

    // A container sees its own group as the root of the mount.
    write(at, "cgroup", "5:cpu:/other\n4:memory:/docker/a\n0::/\n");
    let mount = format!("40 36 0:36 /docker/a {shown}/v1 rw - cgroup cgroup rw,memory\n");
    write(at, "mountinfo", &mount);
    for (limit, found) in [(900, &[(400, 900)][..]), (i64::MAX - 4_095, &[])] {
        let stat = format!("hierarchical_memory_limit {limit}\ntotal_cache 9\ntotal_rss 400\n");
        write(at, "v1/memory.stat", &stat);
        assert_eq!(limits(at), found);
    }
}

#[test]
fn limits_of_a_control_group_count_when_they_are_set_after_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let mount = format!("30 25 0:26 / {}/v2 rw - cgroup2 cgroup2 rw\n", at.display());
    write(at, "mountinfo", &mount);
    write(at, "cgroup", "0::/\n");
    write(at, "v2/memory.stat", "anon 300\n");
    let system = System::at(at, None);

    for (max, high, limit) in [
        ("max", "max", None),
        ("max", "800", Some(800)),
        ("700", "800", Some(700)),
    ] {
        write(at, "v2/memory.max", max);
        write(at, "v2/memory.high", high);
        assert_eq!(system.read().first().map(|reading| reading.limit), limit);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn the_limit_of_data_counts_what_is_mapped() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    // The later of two lines counts.
    let amend = |name, line: &str| {
        let real = fs::read_to_string(Path::new("/proc/self").join(name)).unwrap();
        write(at, name, &(real + line));
    };
    amend("status", "VmData:\t 4 kB\nRssAnon:\t 1 kB\n");
    amend("limits", "Max data size   unlimited  unlimited  bytes\n");
    assert_eq!(limits(at), []);
    amend("limits", "Max data size   8192  unlimited  bytes\n");
    assert_eq!(limits(at), [(4_096, 8_192)]);
}
