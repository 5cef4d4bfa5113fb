//! The output of `dynamokv locate`: the replicas of a key, and each node's copy.
//!
//! An *owner* is a replica, and a *next owner* is one after the membership change in progress.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use dynamokv::api::NodeNames;
use dynamokv::vclock::CausalContext;
use dynamokv_client::CrdtKind;
use dynamokv_rpc::pb::{KeyLocation, Member, NodeStatus, ReadCopyResponse, ReadLocalResponse};
use serde::Serialize;

use super::name_of;
use crate::content::Content;
use crate::output::{Ink, Tone, View, lines};

/// The replicas of a key, and each node's copy.
#[derive(Debug, Serialize)]
pub(crate) struct Located {
    keyspace: String,
    key: Content,
    token: String,
    partition: u32,
    /// The type whose element is shown; `None` for the plain value.
    #[serde(skip_serializing_if = "Option::is_none")]
    crdt: Option<&'static str>,
    /// Whether all replicas answered and have equal copies.
    agreed: bool,
    copies: Vec<Copy>,
    #[serde(skip)]
    names: NodeNames,
}

/// The role of a node for the key, and its copy.
#[derive(Debug, Serialize)]
struct Copy {
    node: String,
    name: String,
    role: Role,
    /// Position among the nodes with the same role, from 1.
    place: usize,
    live: bool,
    /// `None` if the node did not answer.
    copy: Option<Held>,
    error: Option<String>,
}

/// The role of a node for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Role {
    Owner,
    NextOwner,
    Fallback,
    Other,
}

/// One node's copy of the key.
#[derive(Debug, Serialize)]
pub(crate) struct Held {
    /// Equal on nodes with equal copies; `None` if the node does not have the key.
    state_hash: Option<String>,
    clock: String,
    siblings: u32,
    /// Whether the copy is a hint for another node.
    held_for_another: bool,
    values: Vec<Version>,
}

#[derive(Debug, Serialize)]
struct Version {
    clock: String,
    time_ms: u64,
    bytes: usize,
}

/// The nodes whose copies are shown.
pub(crate) struct Copies {
    /// The id of each node, its role, and its position among the nodes with that role.
    roles: Vec<(String, Role, usize)>,
}

impl Copies {
    /// The current and the next replicas, and one fallback for each replica; with `all`, every
    /// node.
    pub(crate) fn of(location: &KeyLocation, members: &[Member], all: bool) -> Self {
        let fallbacks = if all {
            usize::MAX
        } else {
            location.owners.len()
        };
        let groups = [
            (Role::Owner, &location.owners, usize::MAX),
            (Role::NextOwner, &location.next_owners, usize::MAX),
            (Role::Fallback, &location.fallbacks, fallbacks),
        ];
        let mut roles: Vec<(String, Role, usize)> = Vec::new();
        let mut add = |node: &String, role, place| {
            if roles.iter().all(|(known, _, _)| known != node) {
                roles.push((node.clone(), role, place));
            }
        };
        for (role, nodes, limit) in groups {
            for (place, node) in (1..).zip(nodes.iter().take(limit)) {
                add(node, role, place);
            }
        }
        if all {
            for (place, member) in (1..).zip(members) {
                add(&member.node, Role::Other, place);
            }
        }
        Self { roles }
    }

    /// The nodes to query.
    pub(crate) fn holders(&self, members: &[Member]) -> Vec<Member> {
        let of = |node: &String| members.iter().find(|member| member.node == *node).cloned();
        self.roles
            .iter()
            .filter_map(|(node, _, _)| of(node))
            .collect()
    }
}

impl Located {
    pub(crate) fn new(
        keyspace: &str,
        key: &[u8],
        location: &KeyLocation,
        members: &[Member],
        copies: Copies,
        mut answers: Vec<(Member, Result<impl Into<Held>, String>)>,
    ) -> Self {
        let copies: Vec<Copy> = copies
            .roles
            .into_iter()
            .map(|(node, role, place)| {
                let at = answers.iter().position(|(member, _)| member.node == node);
                let answer = at.map(|at| answers.swap_remove(at).1);
                let unknown = || Err("not known to the node that was asked".to_owned());
                let (copy, error) = match answer.unwrap_or_else(unknown) {
                    Ok(copy) => (Some(copy.into()), None),
                    Err(error) => (None, Some(error)),
                };
                Copy {
                    name: name_of(members, &node).to_owned(),
                    live: members
                        .iter()
                        .any(|member| member.node == node && member.live),
                    node,
                    role,
                    place,
                    copy,
                    error,
                }
            })
            .collect();

        Self {
            keyspace: keyspace.to_owned(),
            key: Content::of(key),
            token: location.token.clone(),
            partition: location.partition,
            crdt: None,
            agreed: agreed(&copies),
            names: NodeNames::new(members.iter().filter_map(|member| {
                let has_left = member.status() == NodeStatus::Left;
                Some((member.node.parse().ok()?, &*member.name, has_left))
            })),
            copies,
        }
    }

    /// Marks the copies as those of an element of this type.
    pub(crate) fn of_crdt(mut self, kind: CrdtKind) -> Self {
        self.crdt = Some(kind.name());

        // Nodes do not say whether an element is a hint, but a fallback has no other copies.
        for copy in &mut self.copies {
            if let Some(held) = &mut copy.copy {
                held.held_for_another = copy.role == Role::Fallback && held.state_hash.is_some();
            }
        }
        self
    }
}

impl From<ReadCopyResponse> for Held {
    fn from(copy: ReadCopyResponse) -> Self {
        let seen: CausalContext =
            CausalContext::decode(&copy.seen).unwrap_or_else(|_| CausalContext::new());
        let clock = seen.to_string();

        // Nodes send no hash of an element. Copies that have seen the same writes are equal.
        let mut hasher = DefaultHasher::new();
        clock.hash(&mut hasher);

        let values = copy.values.iter().map(|value| Version {
            clock: clock.clone(),
            time_ms: value.time_ms,
            bytes: value.bytes as usize,
        });
        let values = Vec::from_iter(values);
        Self {
            state_hash: (!seen.is_empty()).then(|| format!("{:016x}", hasher.finish())),
            clock,
            siblings: values.len() as u32,
            held_for_another: false,
            values,
        }
    }
}

impl From<ReadLocalResponse> for Held {
    fn from(copy: ReadLocalResponse) -> Self {
        let version = |value: dynamokv_rpc::pb::Value| Version {
            clock: value.clock,
            time_ms: value.time_ms,
            bytes: value.value.len(),
        };
        Self {
            state_hash: Some(copy.state_hash).filter(|hash| !hash.is_empty()),
            clock: copy.clock,
            siblings: copy.siblings,
            held_for_another: copy.marked,
            values: copy.values.into_iter().map(version).collect(),
        }
    }
}

/// Returns whether all replicas have answered, and have equal copies.
fn agreed(copies: &[Copy]) -> bool {
    let owners = copies.iter().filter(|copy| copy.role == Role::Owner);
    let hashes = owners.map(|copy| copy.copy.as_ref().map(|copy| copy.state_hash.as_deref()));
    match hashes.collect::<Option<BTreeSet<_>>>() {
        Some(hashes) => hashes.len() <= 1,
        None => false,
    }
}

/// Returns whether a node holds a hint whose state no replica has.
fn has_undelivered_hint(copies: &[Copy]) -> bool {
    let held_by = |is_owner: bool| {
        let of_role = copies
            .iter()
            .filter(move |node| (node.role == Role::Owner) == is_owner);
        of_role.filter_map(|node| node.copy.as_ref())
    };

    let mut hints = held_by(false).filter(|held| held.held_for_another);
    hints.any(|hint| held_by(true).all(|owned| owned.state_hash != hint.state_hash))
}

impl View for Located {
    fn human(&self, ink: Ink) -> String {
        let mut text = format!("key hash {}, partition {}", self.token, self.partition);
        if let Some(kind) = self.crdt {
            text += &format!(", type {kind}");
        }
        text += "\n\n";

        let columns = [
            "ROLE", "NAME", "NODE", "LIVE", "STATE", "VALUES", "VERSIONS",
        ];
        let mut table = ink.table(&columns);

        for copy in &self.copies {
            let (live, live_mood) = if copy.live {
                ("live", Tone::Good)
            } else {
                ("down", Tone::Bad)
            };
            let (state, values, versions) = copy.cells();
            let tone = if copy.error.is_some() {
                Tone::Bad
            } else {
                Tone::Plain
            };
            table.add_row([
                ink.cell(Tone::Plain, format!("{} {}", copy.role.name(), copy.place)),
                ink.cell(Tone::Plain, &copy.name),
                ink.cell(Tone::Dim, &copy.node),
                ink.cell(live_mood, live),
                ink.cell(tone, state),
                ink.cell(Tone::Plain, values),
                ink.cell(Tone::Plain, self.names.in_text(&versions)),
            ]);
        }
        text.push_str(&lines(table));
        text.push('\n');

        let mut held = self.copies.iter().filter_map(|node| node.copy.as_ref());
        let is_missing = held.all(|held| held.state_hash.is_none());
        text.push_str(&if self.agreed && is_missing {
            "no replica has a copy".to_owned()
        } else if self.agreed {
            ink.paint(Tone::Good, "all replicas have equal copies")
        } else {
            ink.paint(
                Tone::Warn,
                "the replicas differ, or not all answered; anti-entropy repairs differences \
                 within seconds once all are live and accept writes",
            )
        });
        text.push('\n');

        if has_undelivered_hint(&self.copies) {
            let warning = "warning: a fallback holds a different copy, which reads can miss until \
                           it is delivered; `dynamokv status --all` shows what delays that";
            text.push_str(&ink.paint(Tone::Warn, warning));
            text.push('\n');
        }

        if is_missing && self.crdt.is_none() {
            text.push_str(
                "the key may still hold items, a set or a map; --member and --field show an \
                 element\n",
            );
        }

        for copy in &self.copies {
            if let Some(error) = &copy.error {
                let line = format!("{}: {error}", copy.name);
                text += &(ink.paint(Tone::Bad, &line) + "\n");
            }
        }
        text
    }
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Self::Owner => "replica",
            Self::NextOwner => "next replica",
            Self::Fallback => "fallback",
            Self::Other => "other",
        }
    }
}

impl Copy {
    /// Returns the cells for state, number of values, and versions.
    fn cells(&self) -> (String, String, String) {
        let none = || "-".to_owned();
        let Some(held) = &self.copy else {
            return ("no answer".to_owned(), none(), none());
        };
        let Some(hash) = &held.state_hash else {
            return ("nothing".to_owned(), none(), none());
        };
        let mark = if held.held_for_another { ", hint" } else { "" };
        let short: String = hash.chars().take(HASH_DIGITS).collect();
        let mut versions: Vec<&str> = held
            .values
            .iter()
            .map(|value| value.clock.as_str())
            .collect();
        // The values of an element all have the clock of their copy.
        versions.dedup();
        let versions = if versions.is_empty() {
            "deleted".to_owned()
        } else {
            versions.join(" ")
        };
        (
            format!("{short}{mark}"),
            held.values.len().to_string(),
            versions,
        )
    }
}

/// Displayed digits of a state's hash.
const HASH_DIGITS: usize = 12;
