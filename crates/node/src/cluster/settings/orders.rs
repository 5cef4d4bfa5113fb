//! Carries out the orders of operators: checks them, and has the catalog confirm them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamokv_coordinator::View;
use dynamokv_gossip::{ClusterSettings, Feature, Gossip, KeyspaceSettings};
use dynamokv_ring::NodeId;
use dynamokv_rpc::AdminError;
use dynamokv_security::serial_number;
use dynamokv_storage::Keyspace;

use super::in_force::settings_in;
use super::keyspace_order::KeyspaceOrder;
use super::names::{DENIED, Name, ON};
use super::{Metadata, failed, gossiped, switch, token_orders};
use crate::base::Base;
use crate::cluster::catalog::{Entry, Next, Proposer, fetch, reachable};

/// Greatest number of keyspaces that were created and not dropped.
pub(crate) const KEYSPACES_MAX: usize = 10_000;

/// Why a pending keyspace was not created.
pub(super) const HAS_KEYS: &str = "it has keys, or was dropped meanwhile";

/// A name, and its new value.
pub(crate) type Change<'a> = (&'a str, Option<&'a str>);

/// The result of confirmed changes.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    /// The values that they have replaced, by name.
    pub(crate) replaced: BTreeMap<String, String>,
    pub(crate) lacking: BTreeSet<NodeId>,
}

/// Changes settings, keyspaces, certificates or tokens.
pub(crate) async fn change(
    base: &Base,
    metadata: &Metadata,
    changes: &[Change<'_>],
    within: Duration,
) -> Result<Changed, AdminError> {
    let mut order = metadata.order(base, within).await?;
    if let Some(changed) = change_record(base, metadata, changes, &mut order).await? {
        return Ok(changed);
    }
    // Each change is checked as if the settings of the request held, and these are ordered first.
    let is_setting = |name: &str| matches!(Name::of(name), Name::Setting(_));
    let mut named = Vec::new();
    let mut settings = changes.to_vec();
    settings.retain(|(name, _)| is_setting(name));
    for (name, value) in changes {
        let name = match Name::of(name) {
            Name::Certificate(text) => {
                Name::Certificate(&serial_number(text).map_err(invalid)?).to_string()
            }
            _ => (*name).to_owned(),
        };
        // What the state of an entry does not allow is for a majority to tell.
        let checked = next(
            base,
            &settings,
            (&name, *value),
            &metadata.catalog.entry(&name),
        );
        if let Err(error @ AdminError::InvalidArgument(_)) = checked {
            return Err(error);
        }
        named.push((name, *value));
    }
    named.sort_by_key(|(name, _)| !is_setting(name));
    let mut changed = Changed::default();
    for (done, (name, value)) in named.iter().enumerate() {
        let before = carry_out(base, metadata, (name, *value), &mut order).await;
        let before = before.map_err(|error| match done {
            0 => error,
            _ => AdminError::Unknown(format!(
                "{name}: {error}; the {done} changes before it hold"
            )),
        })?;
        changed
            .replaced
            .extend(before.map(|value| (name.clone(), value)));
    }
    changed.lacking = std::mem::take(&mut order.lacking);
    Ok(changed)
}

/// Returns the value that the change has replaced.
async fn carry_out(
    base: &Base,
    metadata: &Metadata,
    change @ (name, value): Change<'_>,
    order: &mut Proposer<'_>,
) -> Result<Option<String>, AdminError> {
    if let Name::Token(id) = Name::of(name) {
        return token_orders::revoke_by(base, metadata, id, order)
            .await
            .map(|()| None);
    }
    if let (Name::Certificate(_), Some(_)) = (Name::of(name), value) {
        return deny(metadata, name, order).await.map(|()| None);
    }
    if let Name::Keyspace(keyspace) = Name::of(name) {
        mark_database(base, metadata, keyspace, order).await?;
    }

    let mut made = None;
    let next = |entry: &Entry| next(base, &[], change, entry).inspect(|next| made.clone_from(next));
    let before = order.decide(name, next).await?;
    let Name::Keyspace(keyspace) = Name::of(name) else {
        order.confirm(name, |_, _| true).await?;
        base.cluster.refresh();
        base.cluster.gossip().gossip_now();
        return Ok(before.value);
    };
    let was = settings_in(&before);
    let ends_incarnation = matches!(
        KeyspaceOrder::of(value),
        KeyspaceOrder::Drop | KeyspaceOrder::Clear
    );
    // An earlier drop may have ended as unknown.
    let ends_registers =
        was.is_some_and(|was| was.linearizable && (ends_incarnation || was.dropped.is_some()));
    let suffice = |view: &View, reached: &_| !ends_registers || has_most_owners(view, reached);
    order.confirm(name, suffice).await?;
    let after = made.map_or(was, |(_, value)| value?.parse().ok());
    if after.is_some_and(|after| after.pending) {
        await_creation(base, metadata, keyspace, order).await?;
    }
    let was_created = was.is_some_and(|was| was.dropped.is_none());
    Ok(before.value.filter(|_| was_created))
}

/// Marks a keyspace with the name of a database as one, unless it exists already. The mark comes
/// before the keyspace, so that no interrupted order leaves a database without it.
async fn mark_database(
    base: &Base,
    metadata: &Metadata,
    keyspace: &str,
    order: &mut Proposer<'_>,
) -> Result<(), AdminError> {
    let Some(mark) = Name::database(keyspace).map(|mark| mark.to_string()) else {
        return Ok(());
    };
    if metadata.catalog.entry(&mark).value.is_none() {
        while !fetch::catch_up(base, &metadata.catalog).await {
            order.wait_for(Vec::new()).await?;
        }
        if base.keyspaces.is_created(keyspace) {
            return Ok(());
        }
        order.declare_next(&mark, (1, Some(ON.to_owned())));
    }
    order.confirm(&mark, |_, _| true).await
}

/// Denies a certificate. Like a revocation it needs no vote, and so takes effect in a minority too: it
/// has an odd rank, above that of any order that allows the certificate at the same time.
async fn deny(metadata: &Metadata, name: &str, order: &mut Proposer<'_>) -> Result<(), AdminError> {
    loop {
        let rank = (metadata.catalog.entry(name).rank + 1) | 1;
        order.declare_next(name, (rank, Some(DENIED.to_owned())));
        order.confirm(name, |_, _| true).await.map_err(|error| {
            AdminError::Unknown(format!(
                "the certificate is denied on the members that this node reaches; {error}"
            ))
        })?;
        // Otherwise this node had missed later orders.
        if metadata.catalog.entry(name).value.is_some() {
            return Ok(());
        }
        order.wait_for(Vec::new()).await?;
    }
}

/// Waits until a pending keyspace is open on all members that can be reached. It stays pending if
/// they all take part, and only need longer to search their data.
async fn await_creation(
    base: &Base,
    metadata: &Metadata,
    keyspace: &str,
    order: &mut Proposer<'_>,
) -> Result<(), AdminError> {
    let name = KeyspaceSettings::name_of(keyspace);
    let now = || settings_in(&metadata.catalog.entry(&name));
    while now().is_some_and(|now| now.pending) {
        let members = metadata.creation_waits_for(keyspace);
        let is_only_slow = reachable(base).is_superset(&members.iter().copied().collect());
        match order.wait_for(members).await {
            Err(_) if is_only_slow => return Ok(()),
            waited => waited?,
        }
    }
    order.confirm(&name, |_, _| true).await?;
    if now().is_some_and(|now| now.dropped.is_none() && now.needs_new_keyspace()) {
        return Ok(());
    }
    Err(AdminError::Precondition(format!(
        "keyspace {keyspace:?} was not created: {HAS_KEYS}; use another name, or drop it first"
    )))
}

/// Returns whether these are a majority of the owners of each partition, in both rings.
pub(crate) fn has_most_owners(view: &View, nodes: &BTreeSet<NodeId>) -> bool {
    [Some(&view.current), view.next.as_ref()]
        .into_iter()
        .flatten()
        .all(|ring| {
            let mut lists = ring.partition_ids().map(|id| ring.owners_of(id));
            lists.all(|owners| {
                owners.iter().filter(|owner| nodes.contains(owner)).count() * 2 > owners.len()
            })
        })
}

/// Returns what a change makes of an entry after these changes of `settings`; `None` if it stays.
fn next(
    base: &Base,
    settings: &[Change<'_>],
    (name, value): Change<'_>,
    entry: &Entry,
) -> Result<Option<Next>, AdminError> {
    let value = match (Name::of(name), value) {
        (Name::Keyspace(keyspace), _) => {
            return next_keyspace(base, settings, keyspace, value, entry);
        }
        (Name::Certificate(_), None) => {
            return Ok(entry.value.as_ref().map(|_| (entry.rank + 1, None)));
        }
        (Name::Certificate(_), Some(DENIED)) => return Ok(None),
        (Name::Certificate(_), _) => {
            return Err(invalid(format!("{name}: must be `{DENIED}`, or unset")));
        }
        (Name::Token(_), Some(token_orders::REVOKED)) => return Ok(None),
        (Name::Token(_), _) => return Err(invalid(format!("{name}: must be `revoked`"))),
        (Name::Origin | Name::Backup(_) | Name::Database(_) | Name::Setting(_), _) => {
            next_setting(base, settings, (name, value))?
        }
    };
    let is_switch = name == Feature::Catalog.name();
    Ok((value != entry.value && !is_switch).then_some((entry.rank, value)))
}

fn next_setting(
    base: &Base,
    settings: &[Change<'_>],
    change: Change<'_>,
) -> Result<Option<String>, AdminError> {
    // Keyspaces with the same settings allow the same changes.
    let table = base.keyspaces.table();
    let kinds: BTreeMap<String, &str> = table
        .created()
        .map(|(name, settings)| (without_quotas(*settings).to_string(), name.as_str()))
        .collect();
    base.cluster.gossip().with(|gossip| {
        for (kind, keyspace) in kinds {
            ordered(
                gossip,
                Some((&KeyspaceSettings::name_of(keyspace), kind)),
                settings,
                change,
            )?;
        }
        ordered(gossip, None, settings, change)
    })
}

/// Keeps of the numbers only whether they are set.
fn without_quotas(mut settings: KeyspaceSettings) -> KeyspaceSettings {
    for quota in [
        &mut settings.keys_max,
        &mut settings.bytes_max,
        &mut settings.requests_per_second,
    ] {
        *quota = quota.and(Some(std::num::NonZeroU64::MIN));
    }
    settings
}

fn next_keyspace(
    base: &Base,
    settings: &[Change<'_>],
    keyspace: &str,
    value: Option<&str>,
    entry: &Entry,
) -> Result<Option<Next>, AdminError> {
    Keyspace::new(keyspace).map_err(invalid)?;
    let order = KeyspaceOrder::of(value);
    let saved = settings_in(entry);
    let before = saved.filter(|settings| settings.dropped.is_none());
    let name = KeyspaceSettings::name_of(keyspace);
    let check = |value| {
        let known = before.map(|before| (name.as_str(), before.to_string()));
        base.cluster
            .gossip()
            .with(|gossip| ordered(gossip, known, settings, (&name, value)))
    };
    if matches!(order, KeyspaceOrder::Drop | KeyspaceOrder::Clear) {
        check(Some(KeyspaceSettings::DROP))?;
        let mut dropped = KeyspaceSettings::default();
        dropped.dropped = Some(entry.rank + 1);
        dropped.linearizable = saved.is_some_and(|saved| saved.linearizable);
        let value = match order {
            KeyspaceOrder::Drop => Some(dropped.to_string()),
            _ => entry.value.clone(),
        };
        return Ok(Some((entry.rank + 1, value)));
    }
    let value = order.value(keyspace, before)?;
    let value = check(value.as_deref())?;
    if value == before.map(|before| before.to_string()) {
        return Ok(None);
    }
    if before.is_none() && base.keyspaces.table().created().count() >= KEYSPACES_MAX {
        return Err(AdminError::Precondition(format!(
            "the cluster has {KEYSPACES_MAX} keyspaces, which is the limit; drop one first"
        )));
    }
    Ok(Some((entry.rank, value)))
}

/// Checks a change by the rules of the gossiped record, with the cluster settings and one keyspace.
fn ordered(
    gossip: &Gossip,
    keyspace: Option<(&str, String)>,
    settings: &[Change<'_>],
    change: Change<'_>,
) -> Result<Option<String>, AdminError> {
    let record = gossip.settings();
    let kept_by_nodes = [
        ClusterSettings::HAS_LINEARIZABLE,
        ClusterSettings::LAST_DROP,
    ];
    let values = record
        .iter()
        .filter(|(name, _)| !kept_by_nodes.contains(name));
    let values = values
        .map(|(name, value)| (name, value.to_owned()))
        .chain(keyspace);
    let values = values
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
    let known = ClusterSettings::new(record.version(), record.writer(), values);
    let ordered = gossip.order_settings_on(&known, settings.iter().copied().chain([change]));
    Ok(ordered.map_err(refusal)?.get(change.0).map(str::to_owned))
}

/// Changes the gossiped record. Returns `None` if the catalog has replaced it.
async fn change_record(
    base: &Base,
    metadata: &Metadata,
    changes: &[Change<'_>],
    order: &mut Proposer<'_>,
) -> Result<Option<Changed>, AdminError> {
    let gossip = base.cluster.gossip();
    loop {
        let Some(mut saving) = gossiped::lock(base, metadata).await.map_err(failed)? else {
            return Ok(None);
        };
        let known =
            gossip.with(|gossip| gossip.newer_settings().unwrap_or_else(|| gossip.settings()));
        let mut changed = Changed::default();
        let mut values = Vec::new();
        for (name, value) in changes {
            let before = known.get(name);
            changed
                .replaced
                .extend(before.map(|before| ((*name).to_owned(), before.to_owned())));
            values.push(match Name::of(name) {
                Name::Keyspace(keyspace) => KeyspaceOrder::of(*value)
                    .value(keyspace, before.and_then(|text| text.parse().ok()))?,
                Name::Certificate(_) | Name::Token(_) => {
                    return Err(AdminError::Precondition(format!(
                        "{name}: needs `dynamokv settings catalog=on`"
                    )));
                }
                _ => value.map(str::to_owned),
            });
        }
        let named = changes
            .iter()
            .zip(&values)
            .map(|((name, _), value)| (*name, value.as_deref()));
        let record = gossip
            .with(|gossip| gossip.order_settings_on(&known, named))
            .map_err(refusal)?;
        if record.is_on(Feature::Catalog) {
            if changes.len() > 1 {
                return Err(invalid("catalog: switch it on in a command of its own"));
            }
            if let Some((reason, members)) = gossip.with(|gossip| switch::obstacle(gossip)) {
                drop(saving);
                let names = base.cluster.names(members.iter().copied());
                let refused = format!("catalog: not switched on, since {reason}: {names}");
                order.wait_for(members).await.map_err(|_| {
                    AdminError::Precondition(refused.trim_end_matches([':', ' ']).to_owned())
                })?;
                continue;
            }
        }
        gossiped::save(base, metadata, &mut saving, &record)
            .await
            .map_err(failed)?;
        return Ok(Some(changed));
    }
}

fn refusal(error: dynamokv_gossip::Error) -> AdminError {
    match error {
        dynamokv_gossip::Error::FeatureUnknown { .. } => AdminError::Precondition(error.to_string()),
        dynamokv_gossip::Error::TooLong { .. } => AdminError::Precondition(
            "there are too many keyspaces for a cluster without the catalog; run `dynamokv settings catalog=on`".to_owned(),
        ),
        error => invalid(error),
    }
}

fn invalid(reason: impl ToString) -> AdminError {
    AdminError::InvalidArgument(reason.to_string())
}
