//! Merges the stored states of a backup into ordinary keys, as replicas merge their copies.

use dynamokv_coordinator::Error;
use dynamokv_rpc::pb::RecordValue;
use dynamokv_storage::{State, join_states};
use futures_util::StreamExt;

use super::read::shown;
use super::write::{Checked, Done, Mode, Outcomes, options};
use crate::requests::Gate;

impl Gate {
    pub(super) async fn join(&self, records: Vec<Checked>, mode: Mode) -> Outcomes {
        let core = &self.core;
        core.prefetch(records.iter().map(|record| &record.key))
            .await;

        // Only a read tells what the merge will leave. A key that cannot be read is merged too.
        let mut outcomes: Outcomes = records
            .iter()
            .map(|record| (record.index, Ok(Done::Written)))
            .collect();
        if !matches!(
            mode,
            Mode::Fill {
                is_continued: false
            }
        ) {
            for (at, reply) in self.read_present(&records).await {
                if let Ok(done) = reply.and_then(|reply| self.foresee(&records[at], reply.state)) {
                    outcomes[at].1 = Ok(done);
                }
            }
        }

        let mut joins = Vec::new();
        for record in records {
            let options = options(&record.settings, record.settings.write_quorum);
            joins.extend(record.state.map(|state| (record.key, state, options)));
        }

        let joined: Vec<_> = core.coordinator.join_all(joins.into_iter()).collect().await;
        for (at, result) in joined {
            if let Err(error) = result {
                outcomes[at].1 = Err(error.into());
            }
        }
        outcomes
    }

    /// Returns what becomes of a record whose key has the state `present`.
    fn foresee(&self, record: &Checked, mut present: State) -> Result<Done, Error> {
        let shown = |state: &State| shown(&self.core, &record.key, &record.settings, state.clone());
        let Some(saved) = &record.state else {
            return Ok(Done::Expired);
        };

        let wanted = shown(saved)?;
        let before = shown(&present)?;
        join_states(&mut present, saved);
        let after = shown(&present)?;

        let is_shown = |value: &RecordValue| after.iter().any(|shown| shown.value == value.value);
        Ok(if !wanted.iter().all(is_shown) {
            Done::Kept
        } else if after != before {
            Done::Written
        } else if wanted.is_empty() {
            Done::Expired
        } else {
            Done::Unchanged
        })
    }
}
