//! Phase 2 of Paxos (the *accept*) for a large value of a linearizable key. The other replicas
//! (*owners*) get only *splices*: the byte ranges in which it differs from the value that phase 1
//! has found.
//!
//! An owner that has accepted the value from phase 1 applies the splices to it. Any other owner
//! casts no vote, and gets the whole value. So each accepts exactly what a plain accept would make
//! it accept, or nothing.
//!
//! A call outlasts its round. Otherwise an owner that has missed one write, and is not among the
//! first to answer, would stay behind for as long as the key is written.

use std::sync::Arc;

use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_register::{Action, Proposal, Response, Slot};
use dynamokv_ring::NodeId;
use tokio::time::Instant;

use super::Registers;
use super::acceptors::{Acceptors, Outgoing};

/// Limit of the values that calls keep beyond their rounds, such as those to a frozen owner.
pub(super) const LASTING_BYTES_MAX: usize = 64 << 20;

/// One accept in both of its forms.
pub(super) struct SplicedAccept {
    registers: Arc<Registers>,
    view: Arc<View>,
    spliced: Outgoing,
    whole: Outgoing,
    value_bytes: u32,
}

impl SplicedAccept {
    /// Returns `None` if the value is small, has little in common with the base, or the cluster may
    /// have members that know no splices.
    pub(super) fn new(
        registers: &Arc<Registers>,
        acceptors: &Acceptors<'_>,
        proposal: &Proposal,
        base: &Slot,
    ) -> Option<Arc<Self>> {
        if !registers.has_format_11() {
            return None;
        }

        let spliced = proposal.spliced(base)?;
        Some(Arc::new(Self {
            registers: Arc::clone(registers),
            view: Arc::clone(&acceptors.view),
            spliced: acceptors.request(Action::Splice(spliced)),
            whole: acceptors.request(Action::Accept(proposal.clone())),
            value_bytes: proposal.register.body.as_ref()?.len().try_into().ok()?,
        }))
    }

    /// Sends it to one owner, which may be this node.
    pub(super) async fn ask(
        self: Arc<Self>,
        to: NodeId,
        deadline: Instant,
    ) -> Result<Response, ReplicaError> {
        if to == self.registers.me {
            return self.acceptors().ask(to, &self.whole, deadline).await;
        }

        // Beyond the limit the call ends with its round, and the sweep repairs the owner.
        let lasting = Arc::clone(&self.registers.lasting_bytes);
        let Ok(permit) = lasting.try_acquire_many_owned(self.value_bytes) else {
            return self.ask_other(to, deadline).await;
        };
        let call = tokio::spawn(async move {
            let _permit = permit;
            self.ask_other(to, deadline).await
        });
        let lost = |error: tokio::task::JoinError| ReplicaError::Lost(error.to_string());
        call.await.map_err(lost)?
    }

    async fn ask_other(&self, to: NodeId, deadline: Instant) -> Result<Response, ReplicaError> {
        let acceptors = self.acceptors();
        match acceptors.ask(to, &self.spliced, deadline).await? {
            response if response.lacks_base => acceptors.ask(to, &self.whole, deadline).await,
            response => Ok(response),
        }
    }

    fn acceptors(&self) -> Acceptors<'_> {
        Acceptors::without_owners(&self.registers, Arc::clone(&self.view))
    }
}
