//! What a node answers to other nodes, to operators and to their monitoring.

pub(crate) mod activity; // events, recent load and counted data, for the console
pub(crate) mod health; // finds problems, and tells whether the node is ready
pub(crate) mod http_addresses; // where the members serve HTTP

pub(crate) mod grpc; // answers other nodes and operators

pub(crate) mod scrape; // answers Prometheus and probes
