//! The engine `log` beside other embedded engines, without the store that a node keeps on
//! them: values of 1 KiB under keys in random order. Prints a table in Markdown. Nothing else should
//! run meanwhile.
//!
//! `cargo run --release -p dynamokv-benches --features engines --example engines`; with
//! `--features rocksdb` that engine is measured too.
#![allow(missing_docs)]

mod peers;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use peers::{ALL, Failure, Open, Peer};

const VALUE_BYTES: usize = 1 << 10;
const BATCH: usize = 64;
/// Writers that each wait until their write is on disk.
const WRITERS: [usize; 3] = [1, 16, 64];

fn main() -> Result<(), Failure> {
    // A debug build only shows that it works.
    let count = if cfg!(debug_assertions) {
        1_000
    } else {
        100_000
    };
    let mut columns = Vec::new();
    for (name, open) in ALL {
        let directory = tempfile::tempdir()?;
        columns.push((name, measure(directory.path(), *open, count)?));
    }
    let heads: Vec<&str> = columns.iter().map(|(name, _)| **name).collect();
    println!("| | {} |", heads.join(" | "));
    println!("|---|{}", "--:|".repeat(heads.len()));
    for (at, (what, _)) in columns[0].1.iter().enumerate() {
        let cells: Vec<&str> = columns
            .iter()
            .map(|(_, rows)| rows[at].1.as_str())
            .collect();
        println!("| {what} | {} |", cells.join(" | "));
    }
    Ok(())
}

type Rows = Vec<(String, String)>;

fn measure(directory: &Path, open: Open, count: usize) -> Result<Rows, Failure> {
    let mut rows = Rows::new();
    let mut row = |what: &str, figure: String| rows.push((what.to_owned(), figure));
    let items = items(count);
    let written_before = written_bytes()?;
    let engine = open(directory)?;

    let batches = |engine: &dyn Peer| -> Result<(), Failure> {
        for batch in items.chunks(BATCH) {
            engine.write(batch)?;
        }
        engine.sync()
    };
    row(
        "put, new keys, batches of 64, µs of CPU",
        each(count, || batches(&*engine))?,
    );
    let puts = || {
        items
            .iter()
            .rev()
            .try_for_each(|item| engine.write(std::slice::from_ref(item)))
    };
    row("put over an older value, µs of CPU", each(count, puts)?);
    row(
        "put over an older value, batches of 64, µs of CPU",
        each(count, || batches(&*engine))?,
    );
    let data = (3 * count * VALUE_BYTES) as f64;
    let written = (written_bytes()? - written_before) as f64 / data;
    row(
        "bytes written for each byte of these puts",
        format!("{written:.1}"),
    );

    let gets = || {
        items.iter().try_for_each(|(key, value)| {
            assert_eq!(engine.get(key)?, value.len());
            Ok(())
        })
    };
    row("get, µs of CPU", each(count, gets)?);
    let scan = || {
        assert_eq!(engine.scan()?, count * VALUE_BYTES);
        Ok(())
    };
    row("scan of everything, µs of CPU a record", each(count, scan)?);
    for writers in WRITERS {
        let writes = (count / 100).max(writers) * writers.min(4);
        let each = synced(&*engine, &items[..writes], writers)?.as_secs_f64() / writes as f64;
        row(
            &format!("synced writes a second, {writers} at once"),
            format!("{:.0}", 1.0 / each),
        );
    }

    drop(engine);
    let on_disk = bytes_of(directory)? as f64 / (count * VALUE_BYTES) as f64;
    row(
        "bytes on disk for each byte of data, after a stop",
        format!("{on_disk:.1}"),
    );
    let begun = Instant::now();
    drop(open(directory)?);
    row("opening, ms", format!("{}", begun.elapsed().as_millis()));
    Ok(rows)
}

/// Keys in an order that looks random, with values that do not compress.
fn items(count: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut random = fastrand::Rng::with_seed(7);
    let mut item = || {
        let mut value = vec![0; VALUE_BYTES];
        random.fill(&mut value);
        (random.u128(..).to_be_bytes().to_vec(), value)
    };
    (0..count).map(|_| item()).collect()
}

/// CPU time of the process for each of `count`, threads of the engine among it.
fn each(count: usize, work: impl FnOnce() -> Result<(), Failure>) -> Result<String, Failure> {
    let before = cpu_ticks()?;
    work()?;
    let spent = (cpu_ticks()? - before) as f64 * 1e4;
    Ok(format!("{:.1}", spent / count as f64))
}

/// Hundredths of a second of CPU that this process has used.
fn cpu_ticks() -> Result<u64, Failure> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let (_, fields) = stat
        .rsplit_once(") ")
        .ok_or("the kernel counts no CPU time")?;
    let used = fields.split(' ').skip(11).take(2);
    Ok(used.map(str::parse::<u64>).sum::<Result<_, _>>()?)
}

/// Writes each item and waits until it is durable. Writers that wait at the same time share a sync, as those of a node do.
fn synced(
    engine: &dyn Peer,
    items: &[(Vec<u8>, Vec<u8>)],
    writers: usize,
) -> Result<Duration, Failure> {
    let next = AtomicUsize::new(0);
    let written = AtomicUsize::new(0);
    let durable = Mutex::new(0);
    let write = || -> Result<(), Failure> {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            engine.write(std::slice::from_ref(item))?;
            let mine = written.fetch_add(1, Ordering::SeqCst) + 1;
            let mut durable = durable.lock().map_err(|_| "another writer failed")?;
            if *durable < mine {
                let all = written.load(Ordering::SeqCst);
                engine.sync()?;
                *durable = all;
            }
        }
        Ok(())
    };
    let begun = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..writers).map(|_| scope.spawn(write)).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().map_err(|_| "a writer panicked")?)
    })?;
    Ok(begun.elapsed())
}

/// What this process has made the disk write.
fn written_bytes() -> Result<u64, Failure> {
    let io = fs::read_to_string("/proc/self/io")?;
    let line = io
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: "));
    Ok(line
        .ok_or("the kernel does not count bytes written")?
        .parse()?)
}

fn bytes_of(directory: &Path) -> Result<u64, Failure> {
    let mut bytes = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let about = entry.metadata()?;
        bytes += if about.is_dir() {
            bytes_of(&entry.path())?
        } else {
            about.blocks() * 512
        };
    }
    Ok(bytes)
}
