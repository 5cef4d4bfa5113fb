//! Passes the latest admin commands of each node on by gossip, so that their record outlives that
//! node.

use std::collections::BTreeMap;

use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;
use dynamokv_rpc::pb::ClusterEvent;

/// The gossip key. Its value has a line for each command, the latest first: its time, caller and
/// text.
pub(crate) const KEY: &str = "orders";
const COMMANDS_MAX: usize = 8;

/// Returns the event of a command. Its text is cut to one short line, as the value in gossip needs.
pub(crate) fn event(time_ms: u64, by: &str, text: &str) -> ClusterEvent {
    let end = text
        .char_indices()
        .nth(160)
        .map_or(text.len(), |(end, _)| end);
    ClusterEvent {
        time_ms,
        kind: "order".to_owned(),
        text: text[..end].replace(char::is_control, " "),
        by: by.to_owned(),
        ..ClusterEvent::default()
    }
}

/// Adds a command of this node to its value in gossip.
pub(crate) fn publish(gossip: &mut Gossip, command: &ClusterEvent) {
    let new = format!("{} {} {}", command.time_ms, command.by, command.text);
    let earlier = gossip.kv(gossip.id(), KEY).unwrap_or_default().lines();
    let lines = Vec::from_iter([&*new].into_iter().chain(earlier).take(COMMANDS_MAX));
    // If gossip has no room for another key, this node alone keeps the command.
    let _ = gossip.set_kv(KEY, lines.join("\n"));
}

/// What the other nodes had published at the last look.
#[derive(Default)]
pub(super) struct Heard(BTreeMap<NodeId, String>);

impl Heard {
    /// Returns the commands that other nodes have published since the last call. O(members).
    pub(super) fn news(&mut self, gossip: &Gossip) -> Vec<ClusterEvent> {
        let mut news = Vec::new();
        self.0.retain(|id, _| gossip.member(*id).is_some());
        for state in gossip.members().filter(|state| state.id != gossip.id()) {
            let Some(now) = state.value(KEY) else {
                continue;
            };
            let before = self.0.entry(state.id).or_default();
            if before != now {
                let is_new = |line: &&str| !before.lines().any(|known| known == *line);
                news.extend(now.lines().rev().filter(is_new).filter_map(parse));
                now.clone_into(before);
            }
        }
        news
    }
}

fn parse(line: &str) -> Option<ClusterEvent> {
    let (time_ms, rest) = line.split_once(' ')?;
    let (by, text) = rest.split_once(' ')?;
    Some(event(time_ms.parse().ok()?, by, text))
}
