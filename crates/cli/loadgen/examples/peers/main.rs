//! Runs the load of `dynamokv bench` on Redis or etcd. Prints the results as JSON, for
//! benches/cluster/run.sh.
//!
//! `cargo run --release -p dynamokv-loadgen --example peers -- STORE ADDRESSES PIDS SECONDS RECORDS
//! IN_FLIGHT`
//!
//! `STORE` is `redis` or `etcd`. Redis requests go to the first address, and writes wait for one
//! replica.

mod etcd;
mod redis;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_loadgen::{
    Contexts, Failure, FailureKind, Pace, Pattern, Plan, Processes, Results, Session, Target,
    ValueSize,
};

use crate::etcd::Etcd;
use crate::redis::Redis;

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [name, addresses, pids, seconds, records, in_flight] = args.as_slice() else {
        return Err("usage: peers STORE ADDRESSES PIDS SECONDS RECORDS IN_FLIGHT".into());
    };
    let addresses: Vec<&str> = addresses.split(',').collect();
    let pids: Vec<u32> = pids.split(',').map(str::parse).collect::<Result<_, _>>()?;
    let load = Load {
        meter: Arc::new(Processes::new(&pids)?),
        duration: Duration::try_from_secs_f64(seconds.parse()?)?,
        records: records.parse()?,
        in_flight: in_flight.parse()?,
    };
    let json = match name.as_str() {
        "redis" => load.run(Redis::new(addresses[0])).await?,
        "etcd" => load.run(Etcd::connect(&addresses).await?).await?,
        other => return Err(format!("unknown store {other:?}: use redis or etcd").into()),
    };
    println!("{json}");
    Ok(())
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
