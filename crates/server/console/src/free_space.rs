//! Asks the nodes that would receive data in a membership change for their free space.

use std::collections::BTreeMap;

use dynamokv_rpc::operator::Shortage;
use dynamokv_rpc::pb::resources_client::ResourcesClient;
use dynamokv_rpc::pb::{Member, PlannedShare, ReadResourcesRequest};

use crate::Cluster;
use crate::cluster::method;

impl Cluster {
    /// Returns the members that lack the free space for the bytes that `shares` plans for them. A
    /// member that does not report its free space is left out.
    #[doc(hidden)]
    pub async fn shortages(&self, members: &[Member], shares: &[PlannedShare]) -> Vec<Shortage> {
        let needs: BTreeMap<&String, u64> = shares
            .iter()
            .filter(|share| share.bytes_in > 0)
            .map(|share| (&share.node, share.bytes_in))
            .collect();
        let mut receivers = members.to_vec();
        receivers.retain(|member| member.live && needs.contains_key(&member.node));
        receivers.sort_by(|one, other| one.name.cmp(&other.name));

        let asked = self.ask_each(
            &receivers,
            |_| ReadResourcesRequest::default(),
            method!(ResourcesClient::read_resources),
        );
        let answers = asked.await;

        let shortages = receivers
            .iter()
            .zip(answers)
            .filter_map(|(member, answer)| {
                let disk = answer.ok()?;
                let need_bytes = *needs.get(&member.node)?;
                Shortage::of(
                    &member.name,
                    need_bytes,
                    disk.disk_free_bytes?,
                    disk.disk_capacity_bytes,
                )
            });
        shortages.collect()
    }
}
