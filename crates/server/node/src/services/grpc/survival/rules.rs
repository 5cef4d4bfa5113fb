//! Groups the keyspaces by their *rule*: the quorums that their requests need. The report on the
//! loss of zones and nodes has one line for each group.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use dynamokv_api::{KeyspaceQuorum, KeyspaceSettings};
use dynamokv_coordinator::quorum::QuorumMode;
use dynamokv_coordinator::quorum::survival::{Quorum, Rule};

use crate::base::keyspaces::Table;
use crate::local::config::Quorums;

/// The created keyspaces that have one rule.
pub(super) struct Group<'a> {
    pub(super) rule: Rule,
    /// Whether keyspaces without settings have this rule.
    pub(super) is_default: bool,
    /// Their names, in order.
    pub(super) keyspaces: Vec<&'a str>,
}

/// Returns the default quorums, linearizable keys, and then the other rules, the most used first.
/// The first two need no keyspace, since clients can use them without creating one.
pub(super) fn groups(table: &Table, defaults: Quorums, replicas: usize) -> Vec<Group<'_>> {
    let rule_of = |settings: &KeyspaceSettings| {
        if settings.linearizable {
            return Rule::Linearizable;
        }
        Rule::Quorums {
            read: quorum(settings.read_quorum, defaults.read_of(replicas)),
            write: quorum(settings.write_quorum, defaults.write_of(replicas)),
            mode: match settings.strict {
                true => QuorumMode::Strict,
                false => QuorumMode::Sloppy,
            },
        }
    };

    let default = rule_of(&KeyspaceSettings::default());
    let group = |rule, keyspaces| Group {
        rule,
        is_default: rule == default,
        keyspaces,
    };
    let mut groups = vec![
        group(default, Vec::new()),
        group(Rule::Linearizable, Vec::new()),
    ];
    let always = groups.len();

    let in_use = table
        .created()
        .filter(|(_, settings)| settings.dropped.is_none());
    let by_name = BTreeMap::from_iter(in_use.map(|(name, settings)| (name.as_str(), settings)));
    for (name, settings) in by_name {
        let rule = rule_of(settings);
        match groups.iter_mut().find(|group| group.rule == rule) {
            Some(group) => group.keyspaces.push(name),
            None => groups.push(group(rule, vec![name])),
        }
    }

    groups[always..].sort_by_key(|group| Reverse(group.keyspaces.len()));
    groups
}

/// Returns the quorum of a keyspace, or the node's default if it sets none.
fn quorum(own: Option<KeyspaceQuorum>, default: NonZeroUsize) -> Quorum {
    match own {
        Some(KeyspaceQuorum::Copies(copies)) => Quorum::Copies(copies.get() as usize),
        Some(KeyspaceQuorum::Zones(zones)) => Quorum::Named(zones),
        None => Quorum::Copies(default.get()),
    }
}

/// Returns a rule as text, such as `R=local W=3 strict`.
pub(super) fn describe(rule: Rule) -> String {
    let Rule::Quorums { read, write, mode } = rule else {
        return "linearizable".to_owned();
    };

    let word = |quorum| match quorum {
        Quorum::Copies(copies) => copies.to_string(),
        Quorum::Named(name) => name.to_string(),
    };
    let strict = match mode {
        QuorumMode::Strict => " strict",
        QuorumMode::Sloppy => "",
    };
    format!("R={} W={}{strict}", word(read), word(write))
}
