//! Merges the events that the nodes have seen into one history of the cluster.
//! An *order* is an admin command.

use std::collections::HashMap;

use dynamokv_rpc::pb::monitor_client::MonitorClient;
use dynamokv_rpc::pb::{ClusterEvent, ReadActivityRequest};
use serde::Serialize;

use crate::cluster::{method, split};
use crate::{Cluster, Error, Silent};

const SEEN_BY_MAX: usize = 8;

/// Something that has happened in the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Event {
    /// When it was first seen, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// `start`, `down`, `back`, `join`, `leave`, `abort`, `order`, `problem` or `resolved`.
    pub kind: String,
    /// The id of the node that it is about; `None` for an order.
    pub node: Option<String>,
    /// What happened, for people.
    pub text: String,
    /// Who gave an order: an identity, or else an address.
    pub by: Option<String>,
    /// The names of up to 8 nodes that have seen it.
    pub seen_by: Vec<String>,
}

/// The events that the nodes remember.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Events {
    /// The oldest first.
    pub events: Vec<Event>,
    /// The nodes whose events are missing.
    pub unreachable: Vec<Silent>,
}

impl Cluster {
    /// Asks all nodes for their events.
    ///
    /// # Errors
    /// No node answers, or accepts the client.
    pub async fn events(&self) -> Result<Events, Error> {
        let members = self.members().await?;
        let request = |_: &_| ReadActivityRequest {
            // This asks for no samples of the load.
            samples_after_ms: u64::MAX,
            events_after: 0,
        };
        let answers = self.ask_each(&members, request, method!(MonitorClient::read_activity));
        let (answers, unreachable) = split(&members, answers.await);
        let seen = answers.into_iter();
        let seen = seen.flat_map(|(member, answer)| seen_by(&member.name, answer.events));
        Ok(Events {
            events: merge(seen.collect()),
            unreachable,
        })
    }
}

pub(crate) fn seen_by(name: &str, events: Vec<ClusterEvent>) -> impl Iterator<Item = Event> {
    events.into_iter().map(move |event| Event {
        time_ms: event.time_ms,
        kind: event.kind,
        node: Some(event.node).filter(|node| !node.is_empty()),
        text: event.text,
        by: Some(event.by).filter(|by| !by.is_empty()),
        seen_by: vec![name.to_owned()],
    })
}

/// Sorts events by time, and merges the reports of the same change into one event. The result can
/// be merged again with later events.
pub(crate) fn merge(mut events: Vec<Event>) -> Vec<Event> {
    events.sort_by_key(|event| event.time_ms);
    let mut merged = Vec::<Event>::new();
    // For each state, such as whether one node is live: the index of its last event in `merged`.
    // Many nodes report the same change, and an event that repeats the last one is merged into it.
    let mut last = HashMap::new();
    for event in events {
        let state = match event.kind.as_str() {
            "start" => ("start", event.node.clone()),
            "down" | "back" => ("live", event.node.clone()),
            "join" | "leave" => ("member", event.node.clone()),
            "abort" => ("abort", Some(event.text.clone())),
            "problem" | "resolved" => ("problem", Some(event.text.clone())),
            _ => ("once", Some(format!("{} {}", event.time_ms, event.text))),
        };

        // A node that starts was up, so its next `down` is a new event even if no `back` came
        // between. Removing its last `down` from `last` prevents that merge.
        //
        // A last `back` stays in `last`. One witness may report the return just before the node
        // records its own start, and another just after; both reports are one event.
        if event.kind == "start" {
            let live = ("live", event.node.clone());
            if last
                .get(&live)
                .is_some_and(|at: &usize| merged[*at].kind == "down")
            {
                last.remove(&live);
            }
        }

        let earlier = last.get(&state).copied();
        match earlier.and_then(|at: usize| merged.get_mut(at)) {
            Some(earlier) if repeats(&event, earlier) => {
                earlier.seen_by.extend(event.seen_by);
                earlier.seen_by.sort();
                earlier.seen_by.dedup();
                earlier.seen_by.truncate(SEEN_BY_MAX);
            }
            _ => {
                last.insert(state, merged.len());
                merged.push(event);
            }
        }
    }
    merged
}

/// Returns whether an event reports the same change as the last one of its state.
fn repeats(event: &Event, earlier: &Event) -> bool {
    /// Reports with the same text are one event only within this time of the first, whichever nodes
    /// have the problem.
    const APART_MS: u64 = 30_000;
    event.kind == earlier.kind
        && match event.kind.as_str() {
            "start" => event.time_ms == earlier.time_ms,
            "problem" | "resolved" => event.time_ms - earlier.time_ms < APART_MS,
            _ => true,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a node has seen of the node `c`.
    fn of(name: &str, seen: &[(u64, &str)]) -> Vec<Event> {
        let event = |(time_ms, kind): &(u64, &str)| ClusterEvent {
            time_ms: *time_ms,
            kind: (*kind).to_owned(),
            node: "c".to_owned(),
            ..ClusterEvent::default()
        };
        seen_by(name, seen.iter().map(event).collect()).collect()
    }

    fn show(events: &[Event]) -> String {
        let show = |it: &Event| format!("{}{}{}", it.time_ms, it.kind, it.seen_by.concat());
        Vec::from_iter(events.iter().map(show)).join(" ")
    }

    #[test]
    fn a_start_parts_two_crashes_but_not_the_witnesses_of_a_return() {
        let events = [
            of("a", &[(10, "down"), (29, "back")]),
            of("b", &[(21, "down"), (31, "back")]),
            of("c", &[(20, "start"), (30, "start")]),
        ];
        let merged = merge(events.concat());
        assert_eq!(show(&merged), "10downa 20startc 21downb 29backab 30startc");
    }

    #[test]
    fn what_several_nodes_have_seen_is_one_event_in_any_order_of_arrival() {
        let nodes = [
            of(
                "a",
                &[
                    (10, "down"),
                    (21, "back"),
                    (30, "down"),
                    (40, "order"),
                    (41, "order"),
                ],
            ),
            of(
                "b",
                &[(11, "down"), (22, "back"), (31, "down"), (90_000, "down")],
            ),
            of("c", &[(1, "start"), (2, "start"), (20, "start")]),
        ];
        for first in 0..nodes.len() {
            let arrivals = nodes.iter().cycle().skip(first).take(nodes.len());
            let merged = arrivals.fold(Vec::new(), |known, new| merge([&known[..], new].concat()));
            assert_eq!(
                show(&merged),
                "1startc 2startc 10downab 20startc 21backab 30downab 40ordera 41ordera"
            );
        }
    }
}
