//! `dynamokv bench`: measures a cluster under load. `dynamokv_loadgen` generates the load, and this
//! file lets it reach the cluster through `dynamokv_client`.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::KeyspaceSettings;
use dynamokv_api::command;
use dynamokv_client::{Client, Context, Done, Operation, Pipeline, Reason};
use dynamokv_loadgen::{
    Failure, FailureKind, Meter, Processes, Progress, Results, Seen, Session, Target, compare,
    html, key,
};
use indicatif::{ProgressBar, ProgressStyle};

use super::keyspace_state::CHECK;
use super::{admin_command, client, printed};
use crate::args::{BENCH_KEYSPACE, BenchArgs, Mode};
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::view::{Load, counted};

pub(super) async fn bench(args: &BenchArgs, screen: &Screen) -> Result<()> {
    let plans = args.plans()?;
    for sentence in args.unused(&plans) {
        note(&format!("warning: {sentence}"));
    }

    let baseline = args.compare.as_deref().map(read_results).transpose()?;
    let meter = cpu_meter(&args.watch_pids)?;

    let client = client::usual_client(&args.connect, &args.quorum).await?;
    let mut results = Results::new(about(args, &client));
    let store = match args.mode {
        Mode::Unary => Store::Unary(client),
        Mode::Pipelined => Store::Pipelined(client.pipeline(args.in_flight_limit())),
    };
    prepare_keyspace(args, &store).await?;
    let session = Session::new(store, args.records);

    if !args.no_fill {
        let fill = session.fill(args.value, args.fill_in_flight(), args.seed);
        let name = format!("writing {}", counted(args.records, "record", "records"));
        let filled = with_progress(screen, &name, args.records, session.progress(), fill).await;
        filled.map_err(|error| Error::NotDone(error.to_string()))?;
    }

    for (name, plan) in plans {
        let mut run = session
            .run(plan)
            .map_err(|error| Error::Usage(error.to_string()))?;
        if let Some(meter) = &meter {
            run = run.metered(Arc::clone(meter));
        }

        let progress = run.progress();
        let result = with_progress(screen, &name, 0, progress, run.drive(name.as_str())).await;
        if meter.is_some() && result.cpu.is_none() {
            let reason = format!("{name}: a measured process has ended");
            return Err(Error::NotDone(reason));
        }
        results.runs.push(result);
    }

    if let Some(path) = &args.save {
        let text = serde_json::to_vec_pretty(&results)
            .map_err(|error| Error::Failed(error.to_string()))?;
        std::fs::write(path, text).map_err(Error::io(path.display()))?;
    }
    if let Some(path) = &args.report {
        std::fs::write(path, html(&results, baseline.as_ref()))
            .map_err(Error::io(path.display()))?;
    }

    let compared = baseline.map(|baseline| compare(&baseline, &results));
    if compared.as_ref().is_some_and(Vec::is_empty) {
        note("warning: --compare: the file has no run with the same workload and pace");
    }
    printed(screen.show(&Load { results, compared }))
}

/// Creates the default keyspace of this command if it is missing. Another name may be misspelt.
async fn prepare_keyspace(args: &BenchArgs, store: &Store) -> Result<()> {
    if !store.lacks_keyspace().await {
        return Ok(());
    }

    let name = &args.quorum.keyspace.name;
    if name != BENCH_KEYSPACE {
        let create = command!("dynamokv keyspace create {}", name);
        let missing = Error::Refused(format!("keyspace {name:?} was not created, or was dropped"));
        return Err(missing.with_hint(format!("correct the name, or run `{create}`")));
    }

    note(&format!("creating the keyspace {BENCH_KEYSPACE:?}"));
    let admin = args.connect.admin().await?;
    let name = KeyspaceSettings::name_of(BENCH_KEYSPACE);
    admin_command::change_setting(&admin, name, Some("create".to_owned()), CHECK).await?;
    Ok(())
}

/// Returns the CPU meter for these processes, if there are any.
fn cpu_meter(ids: &[u32]) -> Result<Option<Arc<dyn Meter>>> {
    if ids.is_empty() {
        return Ok(None);
    }
    let processes =
        Processes::new(ids).map_err(|error| Error::Usage(format!("watch-pids: {error}")))?;
    Ok(Some(Arc::new(processes)))
}

fn read_results(path: &Path) -> Result<Results> {
    let text = std::fs::read(path).map_err(Error::io(path.display()))?;
    let invalid = |error: serde_json::Error| {
        Error::Usage(format!(
            "{}: not a result of `bench --save`: {error}",
            path.display()
        ))
    };
    let results: Results = serde_json::from_slice(&text).map_err(invalid)?;
    if results.format != Results::FORMAT {
        return Err(Error::Usage(format!(
            "{}: has format {}; this release reads format {}",
            path.display(),
            results.format,
            Results::FORMAT
        )));
    }
    Ok(results)
}

/// Describes the setup, for the report.
fn about(args: &BenchArgs, client: &Client) -> BTreeMap<String, String> {
    let topology = client.topology();
    let about = [
        ("release", env!("CARGO_PKG_VERSION").to_owned()),
        ("nodes", topology.nodes().len().to_string()),
        ("mode", format!("{:?}", args.mode).to_lowercase()),
        ("records", args.records.to_string()),
        (
            "value bytes",
            match args.value.min == args.value.max {
                true => args.value.min.to_string(),
                false => format!("{} to {}", args.value.min, args.value.max),
            },
        ),
    ];
    about
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// Waits for `work` and shows its progress; `length` is 0 if the total is unknown.
async fn with_progress<R>(
    screen: &Screen,
    name: &str,
    length: u64,
    progress: Arc<Progress>,
    work: impl Future<Output = R>,
) -> R {
    let bar = bar(screen, name, length);
    let mut work = std::pin::pin!(work);
    let mut tick = tokio::time::interval(TICK);
    loop {
        tokio::select! {
            biased;
            result = &mut work => {
                bar.finish_and_clear();
                return result;
            }
            _ = tick.tick() => {
                bar.set_position(progress.done());
                bar.set_message(match progress.failed() {
                    0 => String::new(),
                    failed => format!(", {failed} failed"),
                });
            }
        }
    }
}

fn bar(screen: &Screen, name: &str, length: u64) -> ProgressBar {
    let target = screen.progress_target();
    let (length, template) = match length {
        0 => (
            None,
            "{spinner} {prefix}: {pos} done, {per_sec}{msg} [{elapsed}]",
        ),
        known => (
            Some(known),
            "{prefix} [{bar:40}] {pos}/{len}, {per_sec}{msg} [{elapsed}]",
        ),
    };
    let bar = ProgressBar::with_draw_target(length, target).with_prefix(name.to_owned());
    // The templates are constants; the default style is the fallback.
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// The cluster as the target of the load.
#[derive(Clone)]
enum Store {
    Unary(Client),
    Pipelined(Pipeline),
}

impl Store {
    /// Returns whether requests are refused because their keyspace was not created.
    async fn lacks_keyspace(&self) -> bool {
        let error = match self {
            Self::Unary(client) => client.get(key(0)).await.err(),
            Self::Pipelined(pipeline) => pipeline.submit(Operation::get(key(0))).await.await.err(),
        };
        let details = error.as_ref().and_then(dynamokv_client::Error::details);
        details.is_some_and(|details| details.reason == Reason::KeyspaceUnknown)
    }
}

impl Target for Store {
    type Context = Context;

    async fn read(&self, key: Bytes) -> Result<Seen<Context>, Failure> {
        let versions = match self {
            Self::Unary(client) => client.get(key).await.map_err(failure)?,
            Self::Pipelined(pipeline) => match done(pipeline, Operation::get(key)).await? {
                Done::Read(versions) => versions,
                _ => return Err(mismatched_response()),
            },
        };
        Ok(Seen {
            values: versions.values.len(),
            context: versions.context,
        })
    }

    async fn write(&self, key: Bytes, value: Bytes, context: Context) -> Result<Context, Failure> {
        let context = context.unconditional();
        match self {
            Self::Unary(client) => {
                let written = client.put_with(key, value, &context).await;
                Ok(written.map_err(failure)?.context)
            }
            Self::Pipelined(pipeline) => {
                written(pipeline, Operation::put(key, value, context)).await
            }
        }
    }

    async fn delete(&self, key: Bytes, context: Context) -> Result<Context, Failure> {
        let context = context.unconditional();
        match self {
            Self::Unary(client) => {
                let written = client.delete_with(key, &context).await;
                Ok(written.map_err(failure)?.context)
            }
            Self::Pipelined(pipeline) => written(pipeline, Operation::delete(key, context)).await,
        }
    }
}

async fn done(pipeline: &Pipeline, operation: Operation) -> Result<Done, Failure> {
    // The first `await` submits the operation, and the second waits for its result.
    pipeline.submit(operation).await.await.map_err(failure)
}

async fn written(pipeline: &Pipeline, operation: Operation) -> Result<Context, Failure> {
    match done(pipeline, operation).await? {
        Done::Written(written) => Ok(written.context),
        _ => Err(mismatched_response()),
    }
}

/// A response of another type than the request, which the client never returns.
fn mismatched_response() -> Failure {
    Failure {
        kind: FailureKind::Other,
        message: "the response does not match the request".to_owned(),
    }
}

fn failure(error: dynamokv_client::Error) -> Failure {
    use dynamokv_client::Error as Cause;
    Failure {
        kind: match &error {
            Cause::NoSeed { .. } | Cause::NotApplied(_) => FailureKind::NotApplied,
            Cause::Unknown(_) => FailureKind::Unknown,
            Cause::Overloaded(_) => FailureKind::Overloaded,
            Cause::Invalid(_) | Cause::Precondition(_) => FailureKind::Refused,
            _ => FailureKind::Other,
        },
        message: error.to_string(),
    }
}

/// Interval between updates of the progress bar.
const TICK: Duration = Duration::from_millis(200);
