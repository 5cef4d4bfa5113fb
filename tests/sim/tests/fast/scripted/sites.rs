//! The loss of whole sites, and the repair of writes that only one site has.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, Elements, Expiry, Kind};
use dynamokv::api::{Get, KeyspaceSettings, Request, Store, Trusted};
use dynamokv::coordinator::QuorumMode;
use dynamokv::coordinator::quorum::survival::{Quorum, Rule, Survival};
use dynamokv::coordinator::quorum::zones::ZoneQuorum;
use dynamokv::ring::Zone;
use dynamokv::storage::crdt::LIFETIME_SORT;
use dynamokv::storage::{Batch, Family, ObjectKey};
use dynamokv_sim::Sites;
use tokio::time::sleep;

use super::{A_WHILE, Cluster, moment_when, request_for, run};

const LOCAL: &str = "read-quorum=local write-quorum=local";

impl Cluster {
    async fn in_sites(nodes: &'static [usize], replicas: usize) -> (Self, Sites) {
        let sites = Sites {
            nodes,
            replicas,
            round_trip: Duration::from_millis(80),
        };
        (Self::start(Self::plan(0).in_sites(sites)).await, sites)
    }

    /// Deletes from the disk without the node's knowledge, so that no repair follows.
    fn lose_record(&self, place: usize, key: &ObjectKey) {
        let mut batch = Batch::new();
        batch.delete(&Family::OBJECTS, key.encode());
        self.node(place).store().engine().write(batch).unwrap();
    }

    async fn use_counter(&self, place: usize, action: Action) -> Elements {
        let request = Request::new("app", "visits", Crdt::new(Kind::Counter, action));
        let service = self.node(place).service();
        service.send(&Trusted, request).await.unwrap()
    }

    /// Starts two sites with a string, and cuts their link for a write beside a delete.
    async fn after_delete_beside(write: Action) -> Self {
        let cluster = Self::with_string().await;
        cluster.world.network(|network| network.cut_link(0, 2));
        cluster.use_counter(0, write).await;
        let from = Bytes::new();
        cluster.use_counter(2, Action::Delete { from }).await;

        cluster.world.network(|network| network.mend_links());
        cluster.rest().await;
        cluster
    }

    /// Starts two sites with a string that ends after 5 s.
    async fn with_string() -> Self {
        let (cluster, _) = Self::in_sites(&[2, 2], 4).await;
        let settings = format!("{LOCAL} non-exclusive-nx");
        cluster
            .set(&KeyspaceSettings::name_of("app"), &settings)
            .await;
        cluster.use_counter(0, string(5, None)).await;
        sleep(Duration::from_millis(500)).await;
        cluster
    }

    async fn has_counter(&self) -> bool {
        let read = self.use_counter(0, Action::Get(vec![Bytes::new()])).await;
        !read.elements.is_empty()
    }

    /// Checks that a node serves all that the loss of a zone is said not to stop.
    async fn assert_claims(&self, place: usize, lost: &Zone, keyspace: &str, rule: Rule) {
        let node = self.node(place);
        let ring = node.view().current.clone();

        for number in 0..8 {
            let key = ObjectKey::new(keyspace, format!("{place}-{number}")).unwrap();
            let loss = Survival::of(&*ring).loss(lost, ring.partition_of(key.token()), rule);
            let what = format!("{key} without {lost}, {}", self.world.plan());

            if !loss.stops_writes {
                let written = self.try_put(place, &key).await;
                assert!(written.is_ok(), "{what}: {written:?}");
            }
            if !loss.stops_reads {
                let request = request_for(&key, Get::default());
                assert!(self.read(place, request).await.is_some(), "{what}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn in_each_layout_all_goes_on_that_the_loss_of_a_zone_is_said_not_to_stop() {
    let sloppy = |quorum| Rule::Quorums {
        read: quorum,
        write: quorum,
        mode: QuorumMode::Sloppy,
    };

    for (nodes, replicas) in Sites::LAYOUTS {
        let (cluster, sites) = Cluster::in_sites(nodes, replicas).await;
        cluster.set(&KeyspaceSettings::name_of("app"), LOCAL).await;
        cluster.create_registers().await;
        let rules = [
            ("default", sloppy(Quorum::Copies(replicas / 2 + 1))),
            ("app", sloppy(Quorum::Named(ZoneQuorum::Local))),
            ("locks", Rule::Linearizable),
        ];

        for zone in sites.zones() {
            let is_lost = |place: &usize| sites.name_of(*place) == zone.as_str();
            let (lost, left): (Vec<_>, Vec<_>) =
                cluster.world.running().into_iter().partition(is_lost);
            cluster.world.network(|network| network.isolate(&lost));
            sleep(A_WHILE).await;

            for &place in &left {
                for (keyspace, rule) in rules {
                    cluster.assert_claims(place, &zone, keyspace, rule).await;
                }
            }
            let ring = cluster.node(left[0]).view().current.clone();
            if !Survival::of(&*ring).stops_admin_commands(&zone) {
                let name = KeyspaceSettings::name_of(zone.as_str());
                cluster.set_through(left[0], &name, LOCAL).await;
            }

            cluster.world.network(|network| network.isolate(&[]));
            sleep(A_WHILE).await;
        }
    }
}

#[test]
fn a_refill_waits_for_the_only_other_replica_that_has_a_local_write() {
    async fn scenario() -> bool {
        let (cluster, _) = Cluster::in_sites(&[2, 2], 4).await;
        cluster.set(&KeyspaceSettings::name_of("app"), LOCAL).await;
        let key = ObjectKey::new("app", "key").unwrap();
        cluster.world.network(|network| network.cut_link(0, 2));
        cluster.put(0, &key).await;

        // Of the two nodes with the write, one is down and the other one has lost its copy.
        cluster.kill(1);
        cluster.lose_record(0, &key);
        cluster.plant_meta(0, "cluster/forgotten", b"all");
        cluster.restart(0);

        cluster.world.network(|network| network.mend_links());
        sleep(A_WHILE).await;
        let counts = cluster.read_copy(0, &key, cluster.fence(2)).await.is_ok();

        cluster.world.start(1).unwrap();
        cluster.rest().await;
        !counts && cluster.record(0, &key).is_some()
    }
    check!(scenario, LocalQuorumOverlooked);
}

#[test]
fn a_new_replica_gets_from_a_far_source_what_the_near_one_lacks() {
    async fn scenario() -> bool {
        let (cluster, _) = Cluster::in_sites(&[2, 2], 3).await;
        let mut keys = cluster.put_keys(0, "app").await;
        keys.retain(|key| cluster.record(3, key).is_none());

        // The near source lacks the second write of each key, and for half of them the first too.
        let old = Vec::from_iter(keys.iter().map(|key| cluster.record(2, key).unwrap()));
        cluster.put_keys(0, "app").await;
        for (key, record) in keys.iter().zip(old) {
            cluster.plant_record(2, key, &record);
        }
        for key in keys.iter().step_by(2) {
            cluster.lose_record(2, key);
        }

        cluster.raise_weight(3).await;
        moment_when(|| cluster.node(3).view().next_complete).await;

        // For these keys, the node takes the place of a replica in the east.
        let next = cluster.node(3).view().next.clone().unwrap();
        let west = [2, 3].map(|place| cluster.node(place).id());
        keys.retain(|key| west.iter().all(|id| next.owners(key.token()).contains(id)));
        assert!(!keys.is_empty());
        keys.iter().all(|key| {
            let copy = cluster.node(3).store().get(key).unwrap();
            copy.is_some_and(|siblings| siblings.len() == 2)
        })
    }
    check!(scenario, OtherSourcesSkipped);
    check!(scenario, AnyHashAccepted);
}

#[test]
fn a_string_replaces_the_additions_that_its_site_has_seen_and_no_others() {
    async fn scenario() -> bool {
        let (cluster, _) = Cluster::in_sites(&[2, 2], 4).await;
        cluster.set(&KeyspaceSettings::name_of("app"), LOCAL).await;
        let add = |amount| Action::Add {
            name: Bytes::new(),
            amount,
        };
        cluster.use_counter(0, add(1)).await;
        cluster.rest().await;

        cluster.world.network(|network| network.cut_link(0, 2));
        let set = Action::Set {
            bytes: "100".into(),
            expiry: None,
            must_exist: None,
        };
        cluster.use_counter(2, set).await;
        cluster.use_counter(0, add(10)).await;

        cluster.world.network(|network| network.mend_links());
        cluster.rest().await;
        let read = cluster
            .use_counter(0, Action::Get(vec![Bytes::new()]))
            .await;
        read.elements[0].number == Some(110)
    }
    check!(scenario, StringKeepsTotal);
}

fn string(ttl_s: u64, must_exist: Option<bool>) -> Action {
    Action::Set {
        bytes: "1".into(),
        expiry: Some(Expiry::After(Duration::from_secs(ttl_s))),
        must_exist,
    }
}

#[test]
fn a_delete_takes_the_save_of_the_other_site() {
    async fn scenario() -> bool {
        let cluster = Cluster::after_delete_beside(string(900, Some(true))).await;
        !cluster.has_counter().await
    }
    check!(scenario, SaveOutlivesDelete);
}

#[test]
fn an_addition_that_survives_a_delete_ends() {
    async fn scenario() -> bool {
        let name = Bytes::new();
        let cluster = Cluster::after_delete_beside(Action::Add { name, amount: 1 }).await;
        sleep(Duration::from_secs(6)).await;
        !cluster.has_counter().await
    }
    check!(scenario, SurvivorEndless);
}

#[test]
fn a_string_ends_without_its_lifetime() {
    async fn scenario() -> bool {
        let cluster = Cluster::with_string().await;
        let key = ObjectKey::new("app", "visits").unwrap();
        let lifetime = key.with_sort(LIFETIME_SORT).unwrap();
        for place in 0..4 {
            let node = cluster.node(place);
            let collected = node
                .store()
                .update_locked(&lifetime, |_, it| it.drop_record());
            collected.unwrap();
        }
        sleep(Duration::from_secs(6)).await;
        !cluster.has_counter().await
    }
    check!(scenario, OwnEndIgnored);
}
