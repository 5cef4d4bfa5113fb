//! Loads that `dynamokv bench` lacks: its own on other stores, counters and locks. Prints the
//! results as JSON, for benches/cluster/run.sh.
//!
//! `cargo run --release -p dynamokv-loadgen --example peers -- LOAD ADDRESSES PIDS SECONDS RECORDS
//! IN_FLIGHT`
//!
//! | `LOAD` | measures |
//! |---|---|
//! | `redis`, `etcd` | puts and gets. Redis writes go to the first address and wait for one replica |
//! | `counter` | increments of one key in DynamoKV's linearizable keyspace `bench` |
//! | `resp`, `resp-counter` | puts and gets, or increments, through DynamoKV's ports for Redis clients |
//! | `grpc`, `grpc-counter` | the same by gRPC, with a client for each request in flight |
//! | `redis-counter` | the increments in Redis, each of which waits for one replica |
//! | `etcd-counter` | the same in etcd, by a loop of read and compare |
//! | `lease` | the seconds until a rival gets a lock of 5 s in that keyspace |

mod counter;
mod etcd;
mod grpc;
mod lease;
mod redis;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_client::Client;
use dynamokv_loadgen::{
    Contexts, Failure, FailureKind, Pace, Pattern, Plan, Processes, Results, Session, Target,
    ValueSize,
};

use crate::counter::{Counter, Increments};
use crate::etcd::Etcd;
use crate::grpc::Clients;
use crate::redis::Redis;

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [name, addresses, pids, seconds, records, in_flight] = args.as_slice() else {
        return Err("usage: peers LOAD ADDRESSES PIDS SECONDS RECORDS IN_FLIGHT".into());
    };
    let addresses: Vec<&str> = addresses.split(',').collect();
    let pids: Vec<u32> = pids.split(',').map(str::parse).collect::<Result<_, _>>()?;
    let load = Load {
        meter: Arc::new(Processes::new(&pids)?),
        duration: Duration::try_from_secs_f64(seconds.parse()?)?,
        records: records.parse()?,
        in_flight: in_flight.parse()?,
    };
    let clients = || Clients::connect(&addresses, load.in_flight);
    let json = match name.as_str() {
        "redis" => load.run(Redis::new(&addresses[..1], true)).await?,
        "redis-counter" => load.count(Redis::new(&addresses[..1], true)).await?,
        "resp" => load.run(Redis::new(&addresses, false)).await?,
        "resp-counter" => load.count(Redis::new(&addresses, false)).await?,
        "grpc" => load.run(clients().await?).await?,
        "grpc-counter" => load.count(clients().await?).await?,
        "etcd" => load.run(Etcd::connect(&addresses).await?).await?,
        "counter" => load.count(client(&addresses).await?).await?,
        "etcd-counter" => load.count(Etcd::connect(&addresses).await?).await?,
        "lease" => {
            let holder = client(&addresses).await?;
            let rival = client(&addresses).await?;
            serde_json::to_string(&lease::takeovers(&holder, &rival).await?)?
        }
        other => {
            let known = "redis, resp, grpc or etcd, each also with -counter; counter or lease";
            return Err(format!("unknown load {other:?}: use {known}").into());
        }
    };
    println!("{json}");
    Ok(())
}

async fn client(addresses: &[&str]) -> Result<Client> {
    let client = Client::connect(addresses.iter().copied()).await?;
    Ok(client.in_keyspace("bench"))
}

struct Load {
    meter: Arc<Processes>,
    duration: Duration,
    records: u64,
    in_flight: usize,
}

impl Load {
    async fn run(&self, store: impl Target) -> Result<String> {
        let mut results = Results::new([].into());
        let session = Session::new(store, self.records);
        session.fill(VALUE, self.in_flight, SEED).await?;
        for workload in ["put", "get", "a"] {
            let run = session.run(self.plan(workload)?)?;
            let name = format!("{workload}, {} in flight", self.in_flight);
            results
                .runs
                .push(run.metered(self.meter.clone()).drive(name).await);
        }
        Ok(serde_json::to_string(&results)?)
    }

    /// Fails unless the counter has risen by the number of increments that succeeded.
    async fn count(&self, store: impl Counter) -> Result<String> {
        let counter = Increments(store);
        let before = counter.sum().await?;
        // One increment by a loop can take seconds, and would not count if it began in a warm-up.
        let run = Session::new(counter.clone(), self.records).run(Plan {
            warm_up: Duration::ZERO,
            ..self.plan("put")?
        })?;
        let name = format!("increment, {} in flight", self.in_flight);
        let run = run.metered(self.meter.clone()).drive(name).await;
        let risen = u64::try_from(counter.sum().await? - before)?;
        if !(run.operations..=run.operations + run.failed).contains(&risen) {
            let told = run.operations;
            return Err(format!("{told} increments succeeded, but the sum is {risen}").into());
        }
        let mut results = Results::new([].into());
        results.runs.push(run);
        Ok(serde_json::to_string(&results)?)
    }

    fn plan(&self, workload: &str) -> Result<Plan> {
        Ok(Plan {
            mix: Plan::workload(workload)?.0,
            pattern: Pattern::Uniform,
            records: self.records,
            value: VALUE,
            pace: Pace::Closed {
                in_flight: self.in_flight,
            },
            warm_up: WARM_UP,
            duration: self.duration,
            contexts: Contexts::Blind,
            seed: SEED,
        })
    }
}

fn failed(error: impl ToString) -> Failure {
    Failure {
        kind: FailureKind::Other,
        message: error.to_string(),
    }
}

const VALUE: ValueSize = ValueSize {
    min: 1 << 10,
    max: 1 << 10,
};
const WARM_UP: Duration = Duration::from_secs(2);
const SEED: u64 = 1;
