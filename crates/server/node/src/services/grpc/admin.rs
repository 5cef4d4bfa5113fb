//! Implements the calls of operators: status, members, ring, settings, tokens and membership
//! commands. `handlers` passes the gRPC calls on to here, and the larger ones have modules of their
//! own.
//!
//! The *place* of a node is its weight and zone. An *exchange* is a comparison of anti-entropy.

use std::collections::BTreeMap;

use dynamokv_coordinator::{Membership, ReplicaState};
use dynamokv_gossip::Status;
use dynamokv_handoff::Held;
use dynamokv_ring::NodeId;
use dynamokv_rpc::pb;
use dynamokv_security::{Access, Role};
use dynamokv_storage::ObjectKey;

use super::admin_fields::{object_key, weight, zone};
use super::admin_format::{
    count, listed, locate, members, open_change, pending_requests, problem, ring_shares, transfers,
    unmet,
};
use super::visible::local_copy;
use super::{
    Services, admin_settings, admin_tokens, control, exchanges, keyspace_count, keyspace_size,
    preview, removal, snapshot,
};
use crate::base::saved_state::{self, WeightAndZone};
use crate::local::admin_error::AdminError;
use crate::local::config::DurabilityMode;
use crate::local::problems::{Kind, Problem};
use crate::membership::advice;
use crate::membership::decision::withdrawal;
use crate::registers;
use crate::services::health::{self, certificate, losses};

/// The `.proto` files describe each call.
#[allow(missing_docs)]
impl Services {
    pub async fn status(&self, _: pb::StatusRequest) -> Result<pb::StatusResponse, AdminError> {
        let core = &self.core;
        let view = core.cluster.view();
        let mut problems = health::report(&self.health);
        losses::name_keys(&mut problems, &core.store, &Access::current());
        // If the disk cannot be read, the problems say so.
        let held = self.held().unwrap_or_default();
        let hints = held.values().map(|held| held.hints).sum();

        let durability = match self.core.config.durability {
            DurabilityMode::Sync => "sync",
            DurabilityMode::Interval => "interval",
            DurabilityMode::Os => "os",
        };
        let certificate = certificate::in_use(&self.health).map(|in_use| pb::CertificateStatus {
            identity: in_use.identity,
            expires_in_s: in_use.expires_in.as_secs(),
        });

        Ok(core.cluster.gossip().with(|gossip| {
            let local = gossip.local();
            let status = gossip.status_of(core.me).unwrap_or(local.profile.status);
            pb::StatusResponse {
                node: core.me.to_string(),
                name: local.profile.name.clone(),
                address: self.address.clone(),
                cluster_name: self.core.config.cluster.clone(),
                cluster_id: gossip
                    .ring_state()
                    .map(|ring_state| format!("{:016x}", ring_state.cluster_id))
                    .unwrap_or_default(),
                status: pb::NodeStatus::from(status).into(),
                generation: local.generation,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                engine: core.store.engine().name().to_owned(),
                durability: durability.to_owned(),
                uptime_ms: u64::try_from(self.gate.started.elapsed().as_millis())
                    .unwrap_or(u64::MAX),
                opened_clean: core.store.opened_clean(),
                ready: problems.iter().all(|problem| !problem.is_not_ready()),
                replicas: count(view.current.replication_factor()),
                read_quorum: count(core.read_quorum(&view).get()),
                write_quorum: count(core.write_quorum().get()),
                nodes_known: count(listed(gossip).count() + unmet(gossip).count()),
                nodes_live: count(gossip.live_count()),
                hints,
                warnings: problems.iter().map(Problem::sentence).collect(),
                problems: problems.iter().map(problem).collect(),
                certificate: certificate.clone(),
            }
        }))
    }

    pub async fn members(&self, _: pb::MembersRequest) -> Result<pb::MembersResponse, AdminError> {
        let view = self.core.cluster.view();
        let members = self
            .core
            .cluster
            .gossip()
            .with(|gossip| members(gossip, &view));
        Ok(pb::MembersResponse { members })
    }

    pub async fn ring(&self, request: pb::RingRequest) -> Result<pb::RingResponse, AdminError> {
        let view = self.core.cluster.view();
        let ring = view.current.as_ref();
        let location = request
            .locate
            .map(|locator| locate(locator, &view))
            .transpose()?;
        let has_catalog = self.core.metadata.catalog.exists();
        let (open, mut pending) = self.core.cluster.gossip().with(|gossip| {
            let streaming = self.streaming.borrow();
            (
                open_change(gossip, &view, streaming.as_ref()),
                pending_requests(gossip, has_catalog),
            )
        });
        for wish in &mut pending {
            wish.waits_for = self.core.cluster.with_names(&wish.waits_for);
        }
        Ok(pb::RingResponse {
            partitions: ring.partitions(),
            replicas: count(ring.replication_factor()),
            change: view.fence.number,
            fingerprint: format!("{:016x}", ring.fingerprint()),
            shares: ring_shares(ring),
            open,
            location,
            pending,
        })
    }

    pub async fn hints(&self, _: pb::HintsRequest) -> Result<pb::HintsResponse, AdminError> {
        let hints = &self.hints;
        let mut held = self.held()?;
        let deliveries = hints.deliveries();
        let now_ms = self.core.clock.now_ms();
        for target in deliveries.keys() {
            held.entry(*target).or_default();
        }
        let targets = held.into_iter().filter_map(|(target, held)| {
            let delivered = deliveries.get(&target).filter(|of| of.objects > 0);
            let shown = !held.is_empty() || delivered.is_some();
            shown.then(|| pb::HintCount {
                target: target.to_string(),
                count: held.hints,
                dirty_ranges: count(held.slices),
                oldest_ms: held.oldest_ms.map(|ms| now_ms.saturating_sub(ms)),
                delivered: delivered.map_or(0, |of| of.objects),
                last_delivery_ms: delivered
                    .and_then(|of| Some(of.last?.elapsed().as_millis() as u64)),
            })
        });
        Ok(pb::HintsResponse {
            targets: targets.collect(),
        })
    }

    pub async fn exchanges(
        &self,
        _: pb::ExchangesRequest,
    ) -> Result<pb::ExchangesResponse, AdminError> {
        Ok(exchanges::report(&self.repair))
    }

    pub async fn read_local(
        &self,
        request: pb::ReadLocalRequest,
    ) -> Result<pb::ReadLocalResponse, AdminError> {
        let named = object_key(&request.keyspace, request.key)?;
        Ok(local_copy(&named, &self.own_copy(named.clone())?))
    }

    pub async fn leave(&self, _: pb::LeaveRequest) -> Result<pb::LeaveResponse, AdminError> {
        let core = &self.core;
        let gossip = core.cluster.gossip();
        // An earlier request of this node that an operator has cancelled is taken back first.
        // `_alone` is the lock that a node must hold to make a new request.
        let _alone = withdrawal::apply(core, &core.metadata).await?;
        let refused = |reason: &str| AdminError::Precondition(reason.to_owned());
        let needed = core.members_needed();
        gossip.with(|gossip| {
            if gossip
                .ring_state()
                .is_none_or(|ring_state| ring_state.current.members.len() < 2)
            {
                return Err(refused(
                    "this node is the only member: no other node could take its data",
                ));
            }
            match gossip.local().profile.status {
                Status::Up if gossip.staying_members().len() <= needed => {
                    Err(refused(&advice::on_stranding_leave(needed)))
                }
                Status::Up | Status::Leaving => Ok(()),
                status => Err(refused(&format!(
                    "this node is {status}, and only a member can leave"
                ))),
            }
        })?;

        // The request is saved before the answer, so that a restart continues with it.
        let saved = saved_state::save_leaving(&core.store).await;
        saved.map_err(|error| AdminError::Failed(error.to_string()))?;

        let said = gossip.with(|gossip| gossip.set_status(Status::Leaving));
        said.map_err(|error| AdminError::Precondition(error.to_string()))?;
        core.cluster.refresh();
        gossip.gossip_now();
        Ok(pb::LeaveResponse {})
    }

    pub async fn snapshot(
        &self,
        request: pb::SnapshotRequest,
    ) -> Result<pb::SnapshotResponse, AdminError> {
        let directory = self.core.config.snapshot_dir.as_deref();
        let path = snapshot::write(self.core.store.engine(), directory, &request.name).await?;
        Ok(pb::SnapshotResponse {
            path: path.display().to_string(),
        })
    }

    pub async fn set_place(
        &self,
        request: pb::SetPlaceRequest,
    ) -> Result<pb::SetPlaceResponse, AdminError> {
        let core = &self.core;
        let gossip = core.cluster.gossip();
        // As in `leave`, a cancelled request is taken back first.
        let _alone = withdrawal::apply(core, &core.metadata).await?;
        let known = gossip.with(|gossip| {
            let profile = &gossip.local().profile;
            WeightAndZone {
                weight: profile.weight,
                zone: profile.zone.clone(),
            }
        });

        let ordered = WeightAndZone {
            weight: request.weight.map_or(Ok(known.weight), weight)?,
            zone: request.zone.map_or(Ok(known.zone), zone)?,
        };

        // The request is saved before the answer, so that a restart continues with it.
        let configured = WeightAndZone::configured(&self.core.config);
        let saved = saved_state::save_weight_and_zone(&core.store, &ordered, &configured);
        let failed = |error: dynamokv_storage::Error| AdminError::Failed(error.to_string());
        saved.await.map_err(failed)?;

        let WeightAndZone { weight, zone } = ordered;
        let said = gossip.with(|gossip| gossip.set_place(weight, zone));
        said.map_err(|error| AdminError::InvalidArgument(error.to_string()))?;
        // The operator has now chosen the place, which ends a reported problem with the zone.
        core.problems.clear(Kind::Zone, "");
        core.cluster.refresh();
        gossip.gossip_now();
        Ok(pb::SetPlaceResponse {})
    }

    pub async fn preview_change(
        &self,
        request: pb::PreviewChangeRequest,
    ) -> Result<pb::PreviewChangeResponse, AdminError> {
        preview::preview(&self.core, &request)
    }

    pub async fn transfers(
        &self,
        _: pb::TransfersRequest,
    ) -> Result<pb::TransfersResponse, AdminError> {
        let config = self.core.config.repair().transfer;
        Ok(transfers(self.streaming.borrow().as_ref(), &config))
    }

    pub async fn settings(
        &self,
        request: pb::SettingsRequest,
    ) -> Result<pb::SettingsResponse, AdminError> {
        let shown = async { admin_settings::show(&self.core, |_| !request.without_keyspaces) };
        Ok(self.core.blocking.run(shown).await)
    }

    pub async fn change_settings(
        &self,
        request: pb::ChangeSettingsRequest,
    ) -> Result<pb::SettingsResponse, AdminError> {
        self.core
            .blocking
            .run(admin_settings::change(&self.core, request))
            .await
    }

    pub async fn keyspace_size(
        &self,
        request: pb::KeyspaceSizeRequest,
    ) -> Result<pb::KeyspaceSizeResponse, AdminError> {
        let size = keyspace_size::estimate(&self.core, &request.keyspace);
        self.core.blocking.run(size).await
    }

    pub async fn count_keyspaces(
        &self,
        request: pb::CountKeyspacesRequest,
    ) -> Result<pb::CountKeyspacesResponse, AdminError> {
        let caller = Access::current();
        if caller
            .identity()
            .is_none_or(|of| of.has_for_all(Role::Read))
        {
            return keyspace_count::count(&self.core, request.cursor).await;
        }

        // A cursor contains a key, which this caller may not read. So it gets only handles.
        let cursor = self.cursors.lock().resolve(&request.cursor)?;
        let mut part = keyspace_count::count(&self.core, cursor).await?;
        part.next = self.cursors.lock().keep(part.next);
        Ok(part)
    }

    pub async fn control(&self, call: pb::ControlCall) -> Result<pb::ControlReply, AdminError> {
        control::run(&self.core, call).await
    }

    pub async fn create_token(
        &self,
        request: pb::CreateTokenRequest,
    ) -> Result<pb::CreateTokenResponse, AdminError> {
        admin_tokens::create(&self.core, request).await
    }

    pub async fn tokens(
        &self,
        request: pb::TokensRequest,
    ) -> Result<pb::TokensResponse, AdminError> {
        Ok(self
            .core
            .blocking
            .run(async { admin_tokens::list(&self.core, request) })
            .await)
    }

    pub async fn revoke_token(
        &self,
        request: pb::RevokeTokenRequest,
    ) -> Result<pb::RevokeTokenResponse, AdminError> {
        admin_tokens::revoke(&self.core, &request.id).await
    }

    pub async fn remove(
        &self,
        request: pb::RemoveRequest,
    ) -> Result<pb::RemoveResponse, AdminError> {
        removal::remove_node(&self.core, &request).await?;
        Ok(pb::RemoveResponse {})
    }
}

impl Services {
    /// Reads this node's copy of a key, in its keyspace as that has been since it was last cleared.
    pub(super) fn own_copy(&self, key: ObjectKey) -> Result<ReplicaState, AdminError> {
        let core = &self.core;
        let present = core.keyspaces.present(key.keyspace());
        let key = key.moved_to(present);
        let copy = if core.keyspaces.get(key.keyspace()).linearizable {
            registers::local::own_copy(&core.registers, &key).map_err(|error| error.to_string())
        } else {
            core.replica
                .own_copy(&key)
                .map_err(|error| error.to_string())
        };
        copy.map_err(AdminError::Failed)
    }

    /// Returns the hints that this node holds, by the node that they are for.
    fn held(&self) -> Result<BTreeMap<NodeId, Held>, AdminError> {
        let hints = &self.hints;
        let targets = hints.targets().into_iter();
        targets
            .map(|target| {
                let held = hints.held(target);
                let held = held.map_err(|error| AdminError::Failed(error.to_string()))?;
                Ok((target, held))
            })
            .collect()
    }
}
