//! **A full disk empties itself.** A client fills all disks with values that expire, and nothing
//! else makes room. After their expiry the cluster must take at least half as many again.
//!
//! This follows the end of all other faults. Before that, hints and transfers could fill a small
//! disk with data that has to stay.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::rpc::pb::PutRequest;
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::disk::EngineKind;
use crate::kv::Kv;
use crate::limits::Limit;
use crate::network::Place;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::world::World;

/// The client that fills the disks.
pub(crate) struct Filling {
    world: Arc<World>,
    dice: Dice,
    kv: Phone,
    keys: u64,
}

impl Filling {
    /// Returns `None` if the disks of this run do not fill.
    pub(crate) fn new(world: &Arc<World>) -> Option<Self> {
        let plan = world.plan();
        let fills = plan.has(Fault::SmallDisks) && plan.engine == EngineKind::Log;
        (fills && !world.excuses(Limit::WrongClocks, !plan.has_right_clocks())).then(|| Self {
            world: Arc::clone(world),
            dice: Dice::new(plan.seed, "filling"),
            kv: Phone::new(Arc::clone(world), CLIENT),
            keys: 0,
        })
    }

    /// Limits the disks, fills them twice, and ends the limits. The caller starts the nodes that go
    /// down meanwhile.
    pub(crate) async fn fill_twice(mut self) {
        // Between far sites, the values of one client would expire before they fill a disk.
        self.world.network(|network| network.set_sites(None));

        self.leave_space(Some(FREE_SPACE_BYTES));
        let taken = self.fill().await;
        self.world.count("values that filled the disks", taken);
        if self.dice.chance(500) {
            let place = self.any_place();
            self.world.crash(place, 0);
        }
        sleep(TTL).await;
        let mut again = 0;
        let refill = async {
            while again < taken / 2 {
                sleep(Duration::from_secs(1)).await;
                again += self.fill().await;
            }
        };
        if timeout(TIMEOUT, refill).await.is_err() {
            let story = format!(
                "{taken} values filled the disks and expired; {TIMEOUT:?} later only {again} \
                 further ones were taken"
            );
            self.world.violate("full_disks_empty", story);
        }
        self.leave_space(None);
        sleep(TTL).await;
    }

    fn leave_space(&self, bytes: Option<u64>) {
        let story = format_args!("room on each disk: {bytes:?} bytes");
        self.world.note(Place::Everybody, story);
        for place in self.world.occupied() {
            self.world
                .host(place, |host| host.disk().leave_space(bytes));
        }
    }

    /// Writes new keys until several in a row fail. Returns the number of acknowledged ones.
    async fn fill(&mut self) -> u64 {
        let mut taken = 0;
        let mut failed = 0;
        while failed < FAILURES && taken < VALUES_MAX {
            self.keys += 1;
            let request = PutRequest {
                key: format!("filling-{}", self.keys).into(),
                value: vec![b'f'; VALUE_BYTES].into(),
                ttl_ms: Some(TTL.as_millis() as u64),
                ..PutRequest::default()
            };
            let place = self.any_place();
            match self.kv.put(place, request).await {
                Ok(_) => (taken, failed) = (taken + 1, 0),
                Err(_) => failed += 1,
            }
        }
        taken
    }

    fn any_place(&mut self) -> usize {
        let places = self.world.occupied();
        self.dice.pick(&places).copied().unwrap_or_default()
    }
}

const CLIENT: u32 = 980;
/// Free space of each disk above its reserve. Far more than the tombstones of the values need.
const FREE_SPACE_BYTES: u64 = 256 << 10;
const VALUE_BYTES: usize = 16 << 10;
/// Ends a round in which values expire as fast as they are written.
const VALUES_MAX: u64 = 1_000;
const FAILURES: u32 = 5;
const TTL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(120);
