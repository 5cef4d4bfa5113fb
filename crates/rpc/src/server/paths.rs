//! Tells from the path of a gRPC call which service it is for, such as one for clients or one for
//! other nodes.

use crate::pb::dynamo_rpc_server::SERVICE_NAME as PEERS;
use crate::pb::items_server::SERVICE_NAME as ITEMS;
use crate::pb::kv_server::SERVICE_NAME as CLIENTS;
use crate::pb::peer_server::SERVICE_NAME as PEER_CALLS;
use crate::pb::records_server::SERVICE_NAME as RECORDS;
use crate::pb::store_server::SERVICE_NAME as STORE;

/// The paths of the calls that can have watches.
pub(super) const STORE_BATCH: &str = "/dynamokv.v1.Store/Batch";
pub(super) const STORE_PIPELINE: &str = "/dynamokv.v1.Store/Pipeline";

/// Returns whether `path`, `/service/method`, belongs to `service`.
pub(super) fn serves(path: &str, service: &str) -> bool {
    path.strip_prefix('/')
        .and_then(|path| path.strip_prefix(service))
        .is_some_and(|method| method.starts_with('/'))
}

/// Returns whether `path` belongs to a service for the keys of a cluster.
pub(super) fn serves_clients(path: &str) -> bool {
    serves_store(path) || serves(path, RECORDS)
}

/// Returns whether `path` belongs to a service that passes its requests to a store.
pub(super) fn serves_store(path: &str) -> bool {
    serves(path, STORE) || serves(path, CLIENTS) || serves(path, ITEMS)
}

/// Returns whether `path` belongs to a service between nodes.
pub(super) fn serves_peers(path: &str) -> bool {
    serves(path, PEERS) || serves(path, PEER_CALLS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_belongs_to_a_service_only_by_its_full_name() {
        assert!(serves("/dynamokv.v1.Kv/Get", CLIENTS));
        for path in [
            "/dynamokv.v1.KvX/Get",
            "/dynamokv.v1.Kv",
            "dynamokv.v1.Kv/Get",
            "/",
        ] {
            assert!(!serves(path, CLIENTS), "{path}");
        }
    }
}
