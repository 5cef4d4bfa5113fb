//! The full path: whole nodes with their servers and connections, and clients with theirs, in
//! turmoil's simulated network and virtual time.
//!
//! It runs what the fast path replaces: tonic, hyper and h2 on both sides, the reading and writing
//! of messages, deadlines that travel in headers, connections that break and are made again. Each
//! node is a host of its own with a disk that outlives it. Faults of the plan that cannot be made
//! here are left out.
//!
//! A seed repeats, except where these libraries read the real clock. The `date` header of a reply
//! shows in no event. But in nodes, h2 remembers a reset stream for one real second, so a very slow
//! run may answer a late message with one more segment.

mod cell;
mod grpc;
mod nemesis;
mod network;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use clap::ValueEnum;
use dynamokv::Parts;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use turmoil::{Builder, Sim};

use self::cell::Cell;
use self::grpc::Grpc;
use self::nemesis::{FAULTS, Nemesis};
use crate::crdts::Crdts;
use crate::end::End;
use crate::network::Place;
use crate::panics;
use crate::plan::{Fault, Plan};
use crate::record::Record;
use crate::registers::Registers;
use crate::rest::{at_rest, end_state};
use crate::run::{self, ENDING_MAX, READER, Report, SETTLING_MAX};
use crate::workload::Client;

/// Runs a plan to its end over gRPC, in this thread and in virtual time. See [`run`](crate::run()).
///
/// # Panics
/// Where the simulation itself does.
pub fn run(plan: Plan, keep_trace: bool) -> Report {
    panics::watch();
    let left_out: Vec<Fault> = Fault::value_variants()
        .iter()
        .copied()
        .filter(|fault| !FAULTS.contains(fault))
        .collect();
    let plan = plan.without(&left_out);
    let mut stage = Stage::new(plan, keep_trace);
    let end = stage.play();
    run::conclude(&stage.record, &end)
}

/// Hosts, their links, and what is noted of them.
struct Stage {
    sim: Sim<'static>,
    record: Arc<Record>,
    cells: Vec<Arc<Cell>>,
    crdts: Arc<Crdts>,
    /// Virtual time of the last step, in microseconds.
    stepped: Arc<AtomicU64>,
}

/// Why a run cannot go on.
type Broken = Vec<String>;

impl Stage {
    fn new(plan: Plan, keep_trace: bool) -> Self {
        let mut sim = Builder::new()
            .rng_seed(plan.seed)
            .tick_duration(TICK)
            .simulation_duration(LONGEST)
            .min_message_latency(Duration::ZERO)
            .max_message_latency(LATENCY)
            .repair_rate(REPAIR_RATE)
            .tcp_capacity(SEGMENTS_MAX)
            .build();
        let stepped = Arc::<AtomicU64>::default();
        let clock = Arc::clone(&stepped);
        let record = Record::new(plan, keep_trace, move || {
            let between_steps = || Duration::from_micros(clock.load(Ordering::Relaxed));
            turmoil::sim_elapsed().unwrap_or_else(between_steps)
        });

        // The messages between nodes are not looked into here.
        record.history(|history| history.hides_tombstones = true);
        let cells: Vec<Arc<Cell>> = (0..record.places())
            .map(|place| Arc::new(Cell::new(&record, place)))
            .collect();

        let looked_at: Vec<Weak<Cell>> = cells.iter().map(Arc::downgrade).collect();
        record.show_disks(move |keys| {
            let cells = looked_at.iter().filter_map(Weak::upgrade);
            cells.map(|cell| cell.safe_copies(keys)).collect()
        });

        for cell in &cells {
            let living = Arc::clone(cell);
            sim.host(cell.name(), move || Arc::clone(&living).live());
        }
        Self {
            sim,
            crdts: Arc::new(Crdts::new(&record, Arc::new(cells.clone()))),
            record,
            cells,
            stepped,
        }
    }

    fn play(&mut self) -> End {
        let played = self.await_rest(FORMING_MAX, |_| {}).and_then(|()| {
            let registers = self.create_registers()?;
            let mut nemesis = self.work(Arc::clone(&registers))?;
            self.settle(&mut nemesis, registers)
        });
        played.unwrap_or_else(|unsettled| End {
            unsettled,
            ..End::default()
        })
    }

    fn create_registers(&mut self) -> Result<Arc<Registers>, Broken> {
        let record = Arc::clone(&self.record);
        let cells = Arc::new(self.cells.clone());
        self.call(OPERATOR, async move |kv| {
            let create = async |name: &str, settings: &str| kv.create(name, settings).await;
            Arc::new(Registers::new(&record, cells, create).await)
        })
    }

    /// The safety phase: clients work while things go wrong.
    fn work(&mut self, registers: Arc<Registers>) -> Result<Nemesis, Broken> {
        let record = Arc::clone(&self.record);
        let crdts = Arc::clone(&self.crdts);
        self.sim.client(CLIENTS, async move {
            let plan = record.plan();
            let kv = Grpc::new(record.places())?;
            let mut clients = JoinSet::new();
            for number in 0..plan.clients {
                let share = (plan.operations + number) / plan.clients;
                let client = Client::new(&record, number as u32, kv.clone());
                clients.spawn(client.work(share));
            }
            tokio::select! {
                biased;
                _ = clients.join_all() => {}
                () = crdts.work(kv.clone()) => {}
                () = registers.work(kv) => {}
            }
            Ok(())
        });
        let mut nemesis = Nemesis::new(&self.record, &self.cells);
        while !self.step()? {
            nemesis.act(&mut self.sim);
        }
        Ok(nemesis)
    }

    /// The liveness phase: no more faults; everything must come to rest, and every request be
    /// answered.
    fn settle(&mut self, nemesis: &mut Nemesis, registers: Arc<Registers>) -> Result<End, Broken> {
        let began = self.record.now();
        nemesis.mend(&mut self.sim);
        self.pass(DEAD_CONNECTIONS, |sim| nemesis.tend(sim))?;
        let rested = self.await_rest(SETTLING_MAX, |sim| nemesis.tend(sim));
        let settled_after = self.record.now() - began;
        let record = Arc::clone(&self.record);
        let crdts = rested.is_ok().then(|| Arc::clone(&self.crdts));
        let failed_probes = self.call("reader", async move |kv| {
            let places: Vec<usize> = (0..record.places()).collect();
            if let Some(crdts) = crdts {
                crdts.end(kv.clone(), &places).await;
            }
            registers.end(kv.clone(), places.clone()).await;
            run::probe(&record, Client::new(&record, READER, kv), &places).await
        })?;
        self.operations_ended()?;

        let mut end = self.with_nodes(|nodes| end_state(&self.record, nodes));
        match rested {
            Ok(()) => end.settled_after = Some(settled_after),
            Err(reasons) => end.unsettled = reasons,
        }
        end.failed_probes = failed_probes;
        end.high_water = run::high_water(&self.record);
        Ok(end)
    }

    /// Waits for a moment at which no node coordinates an operation. The last read may still repair
    /// a replica, and even idle nodes confirm tombstones now and then.
    fn operations_ended(&mut self) -> Result<(), Broken> {
        let deadline = self.record.now() + ENDING_MAX;
        let is_busy = |nodes: &[(usize, &Parts)]| nodes.iter().any(|(_, it)| it.operations() > 0);
        while self.with_nodes(is_busy) && self.record.now() < deadline {
            self.step()?;
        }
        Ok(())
    }

    /// Runs a client on a further host until it is done.
    fn call<R: 'static>(
        &mut self,
        host: &str,
        client: impl AsyncFnOnce(Grpc) -> R + 'static,
    ) -> Result<R, Broken> {
        let result = Arc::<Mutex<Option<R>>>::default();
        let places = self.record.places();
        let told = Arc::clone(&result);
        self.sim.client(host, async move {
            let returned = client(Grpc::new(places)?).await;
            *told.lock() = Some(returned);
            Ok(())
        });
        while !self.step()? {}
        let returned = result.lock().take();
        returned.ok_or_else(|| vec![format!("the host {host} has not finished")])
    }

    fn await_rest(
        &mut self,
        timeout: Duration,
        mut tend: impl FnMut(&mut Sim<'static>),
    ) -> Result<(), Broken> {
        let deadline = self.record.now() + timeout;
        let places: Vec<usize> = (0..self.record.places()).collect();
        loop {
            self.pass(GAUGING, &mut tend)?;
            let runtime_of = |place: usize| self.cells[place].runtime();
            let rest = self.with_nodes(|nodes| at_rest(&places, nodes, runtime_of));
            match rest {
                Ok(()) => {
                    self.record.note(Place::Everybody, format_args!("at rest"));
                    return Ok(());
                }
                Err(reasons) if self.record.now() >= deadline => return Err(reasons),
                Err(_) => {}
            }
        }
    }

    /// Lets time pass.
    fn pass(
        &mut self,
        time: Duration,
        mut tend: impl FnMut(&mut Sim<'static>),
    ) -> Result<(), Broken> {
        let until = self.record.now() + time;
        while self.record.now() < until {
            self.step()?;
            tend(&mut self.sim);
        }
        Ok(())
    }

    /// One step; whether all clients are done.
    fn step(&mut self) -> Result<bool, Broken> {
        let done = self.sim.step().map_err(|error| vec![error.to_string()])?;
        let now = self.sim.elapsed();
        self.stepped
            .store(now.as_micros() as u64, Ordering::Relaxed);
        if now.as_millis() % GAUGING.as_millis() < TICK.as_millis() {
            self.gauge();
        }
        Ok(done)
    }

    /// Measures what must be bounded. It also notes the traffic, so that one differing message
    /// changes the digest.
    fn gauge(&self) {
        self.with_nodes(|nodes| {
            for (_, parts) in nodes {
                run::measure(&self.record, parts);
            }
        });
        self.record.look_at_disks();
        let mut segments = 0;
        self.sim
            .links(|links| segments = links.map(Iterator::count).sum());
        self.record.note(
            Place::Everybody,
            format_args!("{segments} segments under way"),
        );
    }

    fn with_nodes<R>(&self, look: impl FnOnce(&[(usize, &Parts)]) -> R) -> R {
        let running: Vec<(usize, Arc<Parts>)> = self
            .cells
            .iter()
            .enumerate()
            .filter_map(|(place, cell)| Some((place, cell.node()?.parts())))
            .collect();
        let nodes: Vec<(usize, &Parts)> = running
            .iter()
            .map(|(place, parts)| (*place, &**parts))
            .collect();
        look(&nodes)
    }
}

/// The name of the host that all clients run on.
const CLIENTS: &str = "clients";
/// That of the host that creates a keyspace.
const OPERATOR: &str = "operator";
const TICK: Duration = Duration::from_millis(1);
/// How long a segment is under way at most when all is well.
const LATENCY: Duration = Duration::from_millis(10);
/// How likely a message gets through a link that a loss has broken, and mends it.
const REPAIR_RATE: f64 = 0.1;
/// Segments of a connection under way at once; more than any burst of the nodes has.
const SEGMENTS_MAX: usize = 4_096;
const FORMING_MAX: Duration = Duration::from_secs(120);
/// Turmoil does not retransmit, so a connection that lost a segment hangs until its keep-alive
/// fails.
const DEAD_CONNECTIONS: Duration = Duration::from_secs(5);
const GAUGING: Duration = Duration::from_millis(250);
/// Far beyond any run.
const LONGEST: Duration = Duration::from_secs(24 * 3_600);
