//! Applies the [`ZoneQuorum`] of a keyspace to each request that does not give R or W as a number.
//!
//! A zone quorum is `local` or `each-zone`: a majority of the key's replicas in this node's zone,
//! or in each zone.

use std::sync::Arc;

use dynamokv_quorum::zones::ZoneQuorum;
use dynamokv_storage::ObjectKey;

use crate::{
    Coordinator, GetRequest, HintSink, Membership, Options, PutRequest, ReplicaTransport, View,
    WriteOptions, replication,
};

/// The quorums that keyspaces have by name. Each request looks them up, so that must be cheap.
pub trait ZoneQuorums: Send + Sync {
    /// Returns R of a keyspace.
    fn of_reads(&self, keyspace: &str) -> Option<ZoneQuorum>;

    /// Returns W of a keyspace.
    fn of_writes(&self, keyspace: &str) -> Option<ZoneQuorum>;
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    /// Sets where the quorums of keyspaces are looked up. Only the first call has an effect.
    #[doc(hidden)]
    pub fn set_zone_quorums(&self, quorums: Arc<dyn ZoneQuorums>) {
        let _ = self.shared.zone_quorums.set(quorums);
    }

    /// Returns the number of answers that a read needs.
    #[doc(hidden)]
    pub fn answers_needed(&self, view: &Arc<View>, request: &GetRequest) -> usize {
        let GetRequest { key, options } = request;
        let options = self.read_options(Some(key.keyspace().as_str()), options);
        let plan = self.shared.general.plan_read(view, key.token(), &options);
        plan.quorum
    }

    /// Returns the number of copies that a write needs.
    pub(crate) fn copies_needed(&self, view: &View, request: &PutRequest) -> usize {
        let options = self.write_options(&request.key, &request.options);
        let token = request.key.token();
        self.shared.general.write_quorum_at(view, token, &options)
    }

    pub(crate) fn read_options(
        &self,
        keyspace: Option<&str>,
        options: &Options,
    ) -> replication::Options {
        let mut general = replication::Options::from(options);
        general.zone_quorum = self
            .names_for(options)
            .and_then(|it| it.of_reads(keyspace?));
        general
    }

    pub(crate) fn write_options(&self, key: &ObjectKey, options: &Options) -> replication::Options {
        let keyspace = key.keyspace().as_str();
        let mut general = replication::Options::from(options);
        general.zone_quorum = self
            .names_for(options)
            .and_then(|it| it.of_writes(keyspace));
        general
    }

    /// As [`write_options`](Self::write_options), for a write that may have been forwarded.
    pub(crate) fn put_options(
        &self,
        request: &PutRequest,
        write_options: WriteOptions,
    ) -> replication::Options {
        let mut options = self.write_options(&request.key, &request.options);
        if write_options.each_zone {
            options.zone_quorum = Some(ZoneQuorum::EachZone);
        }
        options
    }

    /// Returns where zone quorums are looked up; `None` if the request has a number, which wins.
    fn names_for(&self, options: &Options) -> Option<&Arc<dyn ZoneQuorums>> {
        let names = self.shared.zone_quorums.get();
        names.filter(|_| options.quorum.is_none())
    }
}
