//! Commands of operators as changes of the gossiped record.
//!
//! All changes of a command go into one new record. The command is answered when that is durable
//! on this node; no other member confirms it.

use std::time::Duration;

use dynamokv_api::added_settings::AddedSettings;
use dynamokv_gossip::{ClusterSettings, Feature};
use dynamokv_rpc::AdminError;

use super::Gossiped;
use super::switch::{self, Obstacle};
use crate::cluster::catalog::Proposer;
use crate::cluster::settings::commands::{self, Changed};
use crate::cluster::settings::error::{invalid, refusal};
use crate::cluster::settings::keyspace_command::KeyspaceCommand;
use crate::cluster::settings::names::{Name, ON};
use crate::cluster::settings::rules::Change;
use crate::cluster::settings::{added_words, failed};

impl Gossiped<'_> {
    /// Changes the record. Returns `None` if the catalog has replaced it. The proposer only keeps
    /// the time while the switch `catalog` waits.
    pub(crate) async fn change(
        self,
        changes: &[Change<'_>],
        proposer: &mut Proposer<'_>,
    ) -> Result<Option<Changed>, AdminError> {
        let gossip = self.base.cluster.gossip();

        while let Some(mut locked) = self.lock().await.map_err(failed)? {
            let known = gossip.with(|gossip| {
                gossip
                    .newer_settings()
                    .unwrap_or_else(|| gossip.gossiped_settings())
            });
            let record = self.next_record(&known, changes)?;

            if record.is_on(Feature::Catalog) {
                if changes.len() > 1 {
                    return Err(invalid("catalog: switch it on in a command of its own"));
                }
                if let Some(obstacle) = gossip.with(|gossip| switch::obstacle(gossip)) {
                    // The workers that remove the obstacle need the lock.
                    drop(locked);
                    self.wait_at(obstacle, proposer).await?;
                    continue;
                }
            }

            locked.save_record(&record).await.map_err(failed)?;
            let replaced = changes
                .iter()
                .filter_map(|change| Some((change.name.into(), known.get(change.name)?.into())))
                .collect();
            return Ok(Some(Changed {
                replaced,
                ..Changed::default()
            }));
        }
        Ok(None)
    }

    /// Switches a feature on, without waiting. Returns `false` if that is up to the catalog.
    pub(crate) async fn switch_on(self, name: &str) -> Result<bool, AdminError> {
        if !self.is_in_use() {
            return Ok(false);
        }

        let change = Change {
            name,
            value: Some(ON),
        };
        commands::change(self.base, self.metadata, &[change], Duration::ZERO).await?;
        Ok(true)
    }

    /// Returns the record that the changes make of `known`.
    fn next_record(
        self,
        known: &ClusterSettings,
        changes: &[Change<'_>],
    ) -> Result<ClusterSettings, AdminError> {
        let mut values = Vec::new();
        for &Change { name, value } in changes {
            let value = match Name::of(name) {
                Name::Keyspace(keyspace) => {
                    let mut added = AddedSettings::default();
                    let others = value.map(|value| added_words::take(value, &mut added));
                    let others = others.transpose()?;
                    added_words::refuse_any(&added)?;

                    let before = known.get(name).and_then(|text| text.parse().ok());
                    KeyspaceCommand::of(others.as_deref()).value(keyspace, before)?
                }
                Name::Certificate(_) | Name::Token(_) => {
                    let reason = format!("{name}: needs `dynamokv settings catalog=on`");
                    return Err(AdminError::Precondition(reason));
                }
                _ => value.map(str::to_owned),
            };
            values.push((name, value));
        }

        let values = values.iter().map(|(name, value)| (*name, value.as_deref()));
        let gossip = self.base.cluster.gossip();
        gossip
            .with(|gossip| gossip.order_settings_on(known, values))
            .map_err(refusal)
    }

    /// Pauses before another attempt of the switch. Fails with the obstacle if no time is left.
    async fn wait_at(
        self,
        obstacle: Obstacle,
        proposer: &mut Proposer<'_>,
    ) -> Result<(), AdminError> {
        let Obstacle { reason, members } = obstacle;
        let names = self.base.cluster.names(members.iter().copied());
        let refused = format!("catalog: not switched on, since {reason}: {names}");

        let waited = proposer.wait_for(members).await;
        waited.map_err(|_| AdminError::Precondition(refused.trim_end_matches([':', ' ']).into()))
    }
}
