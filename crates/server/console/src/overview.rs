//! Polls the cluster, and describes it as JSON for the main view of the console's page.
//!
//! A *look* is one poll. It asks at most `AT_ONCE` members, so in a larger cluster the members take
//! turns, and the page shows the last answer of each. A node sends only the samples of its load and
//! the events that are new since its last answer.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_ring::PartitionRing;
use dynamokv_rpc::pb::admin_client::AdminClient;
use dynamokv_rpc::pb::kv_client::KvClient;
use dynamokv_rpc::pb::monitor_client::MonitorClient;
use dynamokv_rpc::pb::resources_client::ResourcesClient;
use dynamokv_rpc::pb::{self, Member, ReadActivityResponse};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cluster::{AT_ONCE, method};
use crate::curves::{Curves, Point};
use crate::diagnosis::{Answer, Diagnosis, Report, START_MS};
use crate::events::{self, Event};
use crate::health::{Health, Problem};
use crate::{Cluster, Error, ring};

const EVENTS_MAX: usize = 300;

/// What the looks so far have shown.
#[derive(Default)]
pub(crate) struct Overview {
    nodes: BTreeMap<String, Seen>,
    curves: Curves,
    events: Vec<Event>,
    /// The version of the topology, and the ring that was computed from it.
    ring: Option<(u64, Option<PartitionRing>)>,
    /// The member with which the next look begins.
    turn: usize,
    now_ms: u64,
}

#[derive(Default)]
struct Seen {
    /// Its last answer, without samples and events; `None` until it is asked.
    answer: Option<Result<ReadActivityResponse, Error>>,
    /// `None` unless it has answered.
    resources: Option<pb::ReadResourcesResponse>,
    /// The next request to it, which names the last sample and event that it has sent.
    next: pb::ReadActivityRequest,
    /// Requests a second in its last sample.
    requests: f64,
    /// When it has last answered.
    answered_ms: u64,
}

/// The JSON that the page gets.
#[derive(Serialize)]
pub(crate) struct Shown<'a> {
    name: Option<&'a str>,
    now_ms: u64,
    health: Health,
    problems: Vec<Problem>,
    members: Vec<Value>,
    partitions: u32,
    replicas: u32,
    /// Another number of replicas that is requested.
    replicas_asked: Option<u32>,
    /// The drawing of the ring: the owners of evenly spread partitions, as indexes of `members`.
    arcs: Vec<Vec<usize>>,
    change: Option<Value>,
    /// The membership changes that are requested (*wishes*), and have not started.
    pending: Vec<Value>,
    backup: Option<Value>,
    points: Vec<Point>,
    events: &'a [Event],
}

/// Returns the cluster setting `replicas`, if an operator has set it.
async fn replicas_set(cluster: &Cluster) -> Option<u32> {
    let request = pb::SettingsRequest {
        without_keyspaces: true,
    };
    let answer = cluster.ask_any(request, method!(AdminClient::settings));
    let mut settings = answer.await.ok()?.settings.into_iter();

    let replicas = settings.find(|setting| setting.name == "replicas" && setting.set)?;
    replicas.value.parse().ok()
}

impl Overview {
    /// Asks the members whose turn it is, and describes the cluster. Cancel-safe: each change of
    /// `self` is complete before the next wait.
    pub(crate) async fn look(&mut self, cluster: &Cluster) -> Result<Shown<'_>, Error> {
        let members = cluster.members().await?;
        let asked = members
            .iter()
            .cycle()
            .skip(self.turn % members.len().max(1));
        let asked: Vec<Member> = asked.take(AT_ONCE.min(members.len())).cloned().collect();

        let next = |member: &Member| {
            self.nodes
                .get(&member.node)
                .map(|seen| seen.next)
                .unwrap_or_default()
        };
        let known = self.ring.as_ref().map(|(version, _)| *version);
        let (answers, resources, shares, topology, replicas_set) = tokio::join!(
            cluster.ask_each(&asked, next, method!(MonitorClient::read_activity)),
            cluster.ask_each(
                &asked,
                |_| pb::ReadResourcesRequest::default(),
                method!(ResourcesClient::read_resources)
            ),
            cluster.ask_any(pb::RingRequest::default(), method!(AdminClient::ring)),
            cluster.ask_any(pb::TopologyRequest { known }, method!(KvClient::topology)),
            replicas_set(cluster),
        );

        // The answer has no topology if the known one is current, or its node is in no cluster.
        if let Ok(pb::TopologyResponse {
            version,
            topology: Some(topology),
        }) = topology
        {
            let ring = tokio::task::spawn_blocking(|| ring::of(topology)).await;
            self.ring = Some((version, ring.ok().flatten()));
        }

        for ((member, answer), resources) in asked.iter().zip(answers).zip(resources) {
            self.take(member, answer, resources.ok());
        }
        self.turn = self.turn.wrapping_add(asked.len());

        self.events = events::merge(std::mem::take(&mut self.events));
        self.events
            .drain(..self.events.len().saturating_sub(EVENTS_MAX));
        let present: BTreeSet<&String> = members.iter().map(|member| &member.node).collect();
        self.nodes.retain(|id, _| present.contains(id));
        Ok(self.show(&members, shares?, replicas_set))
    }

    fn take(
        &mut self,
        member: &Member,
        answer: Result<ReadActivityResponse, Error>,
        resources: Option<pb::ReadResourcesResponse>,
    ) {
        let seen = self.nodes.entry(member.node.clone()).or_default();
        seen.resources = resources;
        let answer = answer.and_then(|answer| match answer.node == member.node {
            true => Ok(answer),
            false => Err(Error::Unreachable(
                "another node has its address".to_owned(),
            )),
        });
        let Ok(answer) = seen.answer.insert(answer) else {
            return;
        };
        if let Some(last) = answer.samples.last() {
            seen.next.samples_after_ms = last.time_ms;
            seen.requests = last.traffic.as_ref().map_or(0.0, |of| of.reads + of.writes);
        }
        if let Some(last) = answer.events.last() {
            seen.next.events_after = last.number;
        }
        self.now_ms = answer.now_ms;
        seen.answered_ms = answer.now_ms;
        self.curves
            .add(std::mem::take(&mut answer.samples), answer.now_ms);
        let new = events::seen_by(&member.name, std::mem::take(&mut answer.events));
        self.events.extend(new);
    }

    fn answer(&self, member: &Member) -> Option<&ReadActivityResponse> {
        self.nodes.get(&member.node)?.answer.as_ref()?.as_ref().ok()
    }

    fn failure(&self, member: &Member) -> Option<&Error> {
        self.nodes
            .get(&member.node)?
            .answer
            .as_ref()?
            .as_ref()
            .err()
    }

    fn show(
        &self,
        members: &[Member],
        shares: pb::RingResponse,
        replicas_set: Option<u32>,
    ) -> Shown<'_> {
        let answers = members
            .iter()
            .filter_map(|member| Some((member, self.answer(member)?)));
        let answers: Vec<_> = answers.collect();

        let report = |member| Report {
            member,
            answer: self.answer(member).map(|answer| Answer {
                uptime_ms: answer.uptime_ms,
                problems: &answer.problems,
            }),
            is_silent: matches!(self.failure(member), Some(Error::Unreachable(_))),
        };
        let reports: Vec<Report<'_>> = members.iter().map(report).collect();
        let ring = self.ring.as_ref().and_then(|(_, ring)| ring.as_ref());
        let diagnosis = Diagnosis::new(&reports, &shares, ring);

        let mut waiting = BTreeMap::<&str, u64>::new();
        for (target, count) in answers.iter().flat_map(|(_, answer)| &answer.hints) {
            *waiting.entry(target).or_default() += count;
        }
        let owned = BTreeMap::from_iter(shares.shares.iter().map(|of| (&of.node, of.partitions)));
        let member = |member: &Member| {
            let mut shown = self.member(member, diagnosis.state(&member.node));
            shown["hints_for"] = json!(waiting.get(member.node.as_str()).unwrap_or(&0));
            shown["partitions"] = json!(owned.get(&member.node).unwrap_or(&0));
            shown
        };

        // The charts end at the last sample that all nodes have sent, except those that have just
        // started.
        let sampled = answers
            .iter()
            .filter(|(_, answer)| answer.uptime_ms > START_MS);
        let sampled = sampled.map(|(member, _)| self.nodes[&member.node].next.samples_after_ms);
        let backup = answers
            .iter()
            .map(|(_, answer)| (answer.backup_began_ms, &answer.backup))
            .max();
        let wish = |of: &pb::PendingWish| json!({"node": of.node, "wish": of.wish, "waits_for": of.waits_for});

        Shown {
            name: answers
                .first()
                .map(|(_, answer)| answer.cluster_name.as_str()),
            now_ms: self.now_ms,
            members: members.iter().map(member).collect(),
            health: diagnosis.health,
            problems: diagnosis.problems,
            partitions: shares.partitions,
            replicas: shares.replicas,
            replicas_asked: replicas_set.filter(|set| *set != shares.replicas),
            arcs: ring
                .map(|ring| ring::arcs(ring, members))
                .unwrap_or_default(),
            change: shares.open.as_ref().map(change),
            pending: shares.pending.iter().map(wish).collect(),
            backup: backup
                .filter(|(began_ms, _)| *began_ms > 0)
                .map(|(began_ms, name)| json!({"name": name, "began_ms": began_ms})),
            points: self.curves.until(sampled.min().unwrap_or(u64::MAX)),
            events: &self.events,
        }
    }

    fn member(&self, member: &Member, state: &str) -> Value {
        let answer = self.answer(member);
        let is_news = |event: &&Event| {
            ["start", "down", "back"].contains(&event.kind.as_str())
                && event.node.as_ref() == Some(&member.node)
        };
        let last = (state != "up")
            .then(|| self.events.iter().rfind(is_news))
            .flatten();
        // The others may have taken it to be down while it was only cut off, and still answered
        // this console. So it is down since its last answer at the earliest.
        let seen = self.nodes.get(&member.node).filter(|_| answer.is_none());
        let since_ms = |event: &Event| event.time_ms.max(seen.map_or(0, |seen| seen.answered_ms));

        let transfers = answer
            .and_then(|answer| answer.transfers.as_ref())
            .map(|of| {
                json!({
                    "partitions": of.partitions, "complete": of.partitions_complete,
                    "bytes": of.bytes, "bytes_per_second": of.bytes_per_second,
                })
            });

        let resources = answer
            .and_then(|_| self.nodes[&member.node].resources)
            .map(|of| {
                json!({
                    "memory": of.memory_bytes, "memory_limit": of.memory_limit_bytes,
                    "disk": of.disk_bytes, "disk_free": of.disk_free_bytes,
                })
            });

        json!({
            "id": member.node, "name": member.name, "address": member.address,
            "zone": member.zone, "weight": member.weight, "state": state,
            "status": member.status().as_str_name().trim_start_matches("NODE_STATUS_").to_lowercase(),
            "down_since_ms": last.filter(|event| event.kind == "down").map(since_ms),
            "failure": self.failure(member).map(Error::to_string),
            "mark": member.details.get("change"),
            "has_console": member.details.contains_key("console"),
            "version": answer.map(|answer| &answer.version),
            "uptime_ms": answer.map(|answer| answer.uptime_ms),
            "requests": answer.map(|_| self.nodes[&member.node].requests),
            "transfers": transfers,
            "resources": resources,
        })
    }
}

fn change(open: &pb::OpenChange) -> Value {
    json!({
        "number": open.number, "stage": open.stage, "duty": open.duty, "blocked_by": open.blocked_by,
        "joining": open.joining, "leaving": open.leaving, "removing": open.removing, "altered": open.altered,
    })
}
