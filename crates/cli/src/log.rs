//! Writes the log of a node or gateway to standard error, from a thread of its own. A slow reader
//! must not delay the node, so lines that it does not take in time are dropped and counted.
//!
//! `tracing-appender` drops lines too, but does not report them in the log. If its queue is full at
//! the end, it prints to standard output, which blocks if that is the same pipe.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use dynamokv::api::NodeNames;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

use crate::error::{Error, Result};
use crate::output::note;

/// Lines that may wait to be written; further ones are dropped.
const QUEUE_LINES_MAX: usize = 4_096;
/// Longest wait for the remaining lines at the end.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const FLUSH_POLL: Duration = Duration::from_millis(2);

/// The log of this process, on standard error. Dropping it writes the lines that still wait.
pub(crate) struct Log {
    count: Arc<LineCounts>,
    names: SharedNames,
}

type SharedNames = Arc<Mutex<NodeNames>>;

#[derive(Default)]
struct LineCounts {
    waiting: AtomicUsize,
    /// Dropped lines since the last report.
    dropped: AtomicU64,
}

/// The writer that tracing uses. It never blocks.
struct Lines {
    count: Arc<LineCounts>,
    queue: SyncSender<Vec<u8>>,
}

impl Log {
    /// Logs events that pass the filter.
    pub(crate) fn start(filter: &str, as_json: bool) -> Result<Self> {
        let invalid = |error| Error::Usage(format!("`log`: {error}"));
        let filter = EnvFilter::try_new(filter).map_err(invalid)?;
        let (lines, queue) = Lines::new();
        let count = Arc::clone(&lines.count);
        let log = Self {
            count: Arc::clone(&count),
            names: SharedNames::default(),
        };
        let writer = std::thread::Builder::new().name("dynamokv-log".to_owned());
        let report = |lines: u64| tracing::warn!(lines, "log lines dropped: slow reader");
        // Programs that read JSON get the ids.
        let names = (!as_json).then(|| Arc::clone(&log.names));
        let output = Named(names.unwrap_or_default());
        let writer = writer.spawn(move || write_out(&queue, &count, output, report));
        writer.map_err(Error::io("starting the log thread"))?;
        let format = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(io::stderr().is_terminal())
            .with_writer(lines);
        if as_json {
            format.json().init();
        } else {
            format.init();
        }
        Ok(log)
    }

    /// Makes lines of text call nodes by these names.
    pub(crate) fn set_names(&self, names: NodeNames) {
        if let Ok(mut known) = self.names.lock() {
            *known = names;
        }
    }
}

/// Prints the warnings of the client about other clusters, for a command that has no log.
pub(crate) fn show_client_warnings() {
    let filter = Targets::new().with_target("dynamokv_client::cluster", Level::WARN);
    let subscriber = tracing_subscriber::registry().with(Warnings::default().with_filter(filter));
    // This fails if there is a log already, which then has them.
    let _ = subscriber.try_init();
}

/// Prints each message once, as a warning.
#[derive(Default)]
struct Warnings(Mutex<BTreeSet<String>>);

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |_: &Field, message: &dyn Debug| {
            let warning = format!("warning: {message:?}");
            if self
                .0
                .lock()
                .is_ok_and(|mut told| told.insert(warning.clone()))
            {
                note(&warning);
            }
        });
    }
}

/// Standard error, with the names of nodes in place of their ids. Each call writes one line.
struct Named(SharedNames);

impl Write for Named {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = match self.0.lock() {
            // A name may pass to another node, and the audit log must stay exact.
            Ok(names) if !text.contains("dynamokv::audit") => names.in_text(&text).into(),
            _ => text,
        };
        io::stderr().write_all(text.as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        let until = Instant::now() + FLUSH_TIMEOUT;
        while self.count.waiting.load(Ordering::Acquire) > 0 && Instant::now() < until {
            std::thread::sleep(FLUSH_POLL);
        }
    }
}

impl Lines {
    fn new() -> (Self, Receiver<Vec<u8>>) {
        let (sender, queue) = sync_channel(QUEUE_LINES_MAX);
        let lines = Self {
            count: Arc::default(),
            queue: sender,
        };
        (lines, queue)
    }
}

impl<'a> MakeWriter<'a> for Lines {
    type Writer = &'a Self;

    fn make_writer(&'a self) -> &'a Self {
        self
    }
}

/// Each call writes one line.
impl Write for &Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // The line is counted first, or the writing thread could subtract it before it is added.
        self.count.waiting.fetch_add(1, Ordering::AcqRel);
        if self.queue.try_send(line.to_vec()).is_err() {
            self.count.waiting.fetch_sub(1, Ordering::AcqRel);
            self.count.dropped.fetch_add(1, Ordering::AcqRel);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes lines as they arrive. Reports dropped lines when the queue is empty, so that there is
/// room for the report.
fn write_out(
    lines: &Receiver<Vec<u8>>,
    count: &LineCounts,
    mut output: impl Write,
    report: impl Fn(u64),
) {
    loop {
        let line = match lines.try_recv() {
            Ok(line) => line,
            Err(_) => {
                let dropped = count.dropped.swap(0, Ordering::AcqRel);
                if dropped > 0 {
                    report(dropped);
                }
                match lines.recv() {
                    Ok(line) => line,
                    Err(_) => return,
                }
            }
        };
        // A closed output must not stop the node.
        let _ = output.write_all(&line);
        count.waiting.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An output that blocks while it is locked.
    #[derive(Clone, Default)]
    struct Pipe(Arc<Mutex<Vec<u8>>>);

    impl Write for Pipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn writing_never_blocks_and_dropped_lines_are_counted() {
        let (lines, queue) = Lines::new();
        let count = Arc::clone(&lines.count);
        let pipe = Pipe::default();
        let log = Log {
            count: Arc::clone(&count),
            names: SharedNames::default(),
        };
        let held = pipe.0.lock().unwrap();
        let output = pipe.clone();
        let reported = Arc::new(AtomicU64::new(0));
        let report = Arc::clone(&reported);
        let writer = std::thread::spawn(move || {
            write_out(&queue, &count, output, |dropped| {
                report.fetch_add(dropped, Ordering::AcqRel);
            });
        });
        let sent = QUEUE_LINES_MAX as u64 + 500;
        for number in 0..sent {
            let line = format!("line {number}\n");
            (&lines).write_all(line.as_bytes()).unwrap();
        }
        drop(held);
        drop((log, lines));
        writer.join().unwrap();
        let written = pipe.0.lock().unwrap();
        let written = written.iter().filter(|byte| **byte == b'\n').count() as u64;
        assert!(written >= QUEUE_LINES_MAX as u64, "{written}");
        assert_eq!(written + reported.load(Ordering::Acquire), sent);
    }
}
