//! Clients that fight for leases. A holder renews its lease, releases it, or lets it end.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::Reason;
use dynamokv::rpc::pb::{PutRequest, TouchKey};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::caller::{Answer, Caller, Change, Cluster};
use crate::dice::Dice;
use crate::invariants::leases_last::{Lease, NAME, check};
use crate::kv::Kv;
use crate::limits::Limit;
use crate::plan::Fault;

/// The leases that were granted.
#[derive(Default)]
pub(super) struct Leases {
    granted: [Mutex<Vec<Lease>>; KEYS],
    /// Whether all clocks are ahead by [`SWAY_MS`].
    is_swayed: AtomicBool,
}

impl Leases {
    pub(super) async fn work(&self, cluster: &Cluster<'_, impl Kv>) {
        let swaying = async {
            let mut dice = Dice::new(cluster.record.plan().seed, "sway");
            loop {
                sleep(dice.duration(Duration::ZERO, 2 * TTL_MAX)).await;
                self.sway(cluster, !self.is_swayed.load(Ordering::Relaxed));
            }
        };
        let client = |number| self.client(cluster, number);
        tokio::join!(biased; client(0), client(1), client(2), swaying);
    }

    async fn client(&self, cluster: &Cluster<'_, impl Kv>, number: u32) {
        let mut caller = Caller::new(cluster, &format!("leases {number}"), 700);
        loop {
            sleep(caller.dice.duration(Duration::ZERO, THINK_MAX)).await;
            let key = caller.dice.index(KEYS);
            let longest = if caller.dice.chance(100) {
                SHORT
            } else {
                TTL_MAX
            };
            let ttl = Duration::from_millis(caller.dice.within(1, longest.as_millis() as u64));
            if let Ok(at) = self.acquire(&mut caller, key, ttl).await {
                self.hold(&mut caller, key, at, ttl).await;
            }
        }
    }

    /// Returns the place of the new lease among those of its key.
    async fn acquire(
        &self,
        caller: &mut Caller<'_, impl Kv>,
        key: usize,
        ttl: Duration,
    ) -> Result<usize, Answer> {
        let request = PutRequest {
            key: name(key),
            value: "held".into(),
            if_version: Some(0),
            ttl_ms: Some(ttl.as_millis() as u64),
            ..PutRequest::default()
        };
        let record = caller.cluster.record;
        let place = caller.any_place();
        let write = caller.begin(name(key), Change::Put(Box::new(request)));
        let answer = caller.send(place, &write).await;
        let Answer::Applied { version, .. } = answer else {
            return Err(answer);
        };
        record.count("leases granted", 1);
        let mut granted = self.granted[key].lock();
        granted.push(Lease {
            version,
            sent: write.sent,
            granted: record.now(),
            until: write.sent + ttl,
            lost: None,
        });
        Ok(granted.len() - 1)
    }

    async fn hold(&self, caller: &mut Caller<'_, impl Kv>, key: usize, at: usize, ttl: Duration) {
        let record = caller.cluster.record;
        let granted = &self.granted[key];
        let mut version = granted.lock()[at].version;
        while caller.dice.chance(300) {
            sleep(caller.dice.duration(Duration::ZERO, ttl)).await;
            let request = PutRequest {
                touch: Some(TouchKey {
                    key: name(key),
                    sort: None,
                }),
                if_version: Some(version),
                ttl_ms: Some(ttl.as_millis() as u64),
                ..PutRequest::default()
            };
            let place = caller.any_place();
            let write = caller.begin(name(key), Change::Put(Box::new(request)));
            let answer = caller.send(place, &write).await;
            let lease = &mut granted.lock()[at];
            match answer {
                Answer::Applied { version: new, .. } => {
                    version = new;
                    lease.until = write.sent + ttl;
                    record.count("leases renewed", 1);
                }
                Answer::Refused(_) => return lease.lost = Some(record.now()),
                // The holder no longer knows its version.
                Answer::Unknown => return,
                Answer::Final(_) | Answer::NotApplied(_) => {}
            }
        }

        if caller.dice.chance(200) {
            let place = caller.any_place();
            let if_version = Some(version);
            let write = caller.begin(name(key), Change::Delete { if_version });
            let until = granted.lock()[at].until;
            granted.lock()[at].until = until.min(write.sent);
            caller.send(place, &write).await;
        }
    }

    /// Moves all clocks ahead or back again, by less than leases allow for. Other checks need exact
    /// clocks, so some runs have none of this.
    fn sway(&self, cluster: &Cluster<'_, impl Kv>, ahead: bool) {
        if cluster.record.plan().sways_clocks()
            && self.is_swayed.swap(ahead, Ordering::Relaxed) != ahead
        {
            let by_ms = if ahead { SWAY_MS } else { -SWAY_MS };
            cluster.machines.jump_clocks(by_ms);
        }
    }

    /// Checks that a lease also ends soon, and then that none has ended early.
    pub(super) async fn end(&self, cluster: &Cluster<'_, impl Kv>) {
        let mut caller = Caller::new(cluster, "leases at the end", 900);
        self.sway(cluster, false);
        let key = caller.dice.index(KEYS);
        // A node whose time is in doubt watches a lease of the last phase for its whole ttl.
        if self.await_lease(&mut caller, key, TTL_MAX).await {
            // A call that a fault has held up opens a breaker when it times out. Another owner then
            // proposes, and may end a lease a second late.
            sleep(CALL_MAX).await;
            self.await_lease(&mut caller, key, LAST_TTL).await;

            self.sway(cluster, true);
            self.await_lease(&mut caller, key, LAST_TTL).await;
            self.sway(cluster, false);
        }
        for (key, granted) in self.granted.iter().enumerate() {
            match cluster.record.leaps(|leaps| check(&granted.lock(), leaps)) {
                Ok(excused) => {
                    for nth in 0..granted.lock().len() as u64 {
                        cluster
                            .record
                            .judges(NAME, Limit::EarlyLease.when(nth < excused));
                    }
                }
                Err(story) => cluster.broken(NAME, &name(key), &story),
            }
        }
    }

    /// Asks for a lease, which a request must get soon after the `ttl` of the last one. Returns
    /// whether one did.
    async fn await_lease(
        &self,
        caller: &mut Caller<'_, impl Kv>,
        key: usize,
        ttl: Duration,
    ) -> bool {
        let cluster = caller.cluster;
        let soon = SOON + cluster.record.plan().round_trip();
        let mut by = cluster.record.now() + ttl + soon;
        // An owner whose clock has jumped leaves grants to another one. It counts their ttl from
        // its first refusal, and other wrong clocks may keep requests from it until then.
        let have_jumped = cluster.record.plan().has(Fault::ClockJump);
        let mut may_be_unseen = cluster.record.excuses(Limit::LateLease, have_jumped);

        loop {
            let asked = cluster.record.now();
            match self.acquire(caller, key, LAST_TTL).await {
                Ok(_) => return true,
                // Clocks that have jumped stay wrong, and without a majority no ttl begins.
                Err(Answer::NotApplied(Reason::ClockDiffers)) if asked > by && have_jumped => {
                    return false;
                }
                Err(Answer::Refused(_)) if may_be_unseen => {
                    cluster.record.count("leases timed from a refusal", 1);
                    by = cluster.record.now() + ttl + soon;
                    may_be_unseen = false;
                }
                // The client's own second attempt has come first.
                Err(Answer::Final(Reason::Settled)) => {}
                Err(answer) if asked > by => {
                    let story = format!("at rest, a rival is {answer:?} {soon:?} after the end");
                    cluster.broken(NAME, &name(key), &story);
                    return false;
                }
                Err(_) => sleep(SHORT).await,
            }
        }
    }
}

fn name(key: usize) -> Bytes {
    format!("lease-{key}").into()
}

const KEYS: usize = 2;
const TTL_MAX: Duration = Duration::from_millis(1_500);
const LAST_TTL: Duration = Duration::from_secs(1);
const THINK_MAX: Duration = Duration::from_millis(700);
const SHORT: Duration = Duration::from_millis(50);
/// How long after its end a lease may still be there, without faults.
const SOON: Duration = Duration::from_millis(100);
/// The longest timeout of a call about registers, and the time for a breaker to close again.
const CALL_MAX: Duration = Duration::from_secs(6);
const SWAY_MS: i64 = 800;
