//! The conformance suite of [`Connector`] and [`Listener`].

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_storage::{Family, MemoryEngine, RawOptions, RawStore};
use futures_util::future::try_join_all;

use crate::pb::raw_kv_client::RawKvClient;
use crate::{Connector, Listener, RunningServer, ServerBuilder, ServerConfig, channel_over, pb};

/// Checks a network of your own: `connector` must reach `listener` at `address`, a `host:port`.
/// Several connections at once each carry a large value in both directions.
///
/// # Errors
/// The call that has failed.
///
/// # Panics
/// If a value has changed on its way.
pub async fn check_network(
    connector: impl Connector,
    listener: impl Listener,
    address: &str,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let engine = Arc::new(MemoryEngine::new([Family::DEFAULT]));
    let store = Arc::new(RawStore::open(engine, RawOptions::default())?);
    let server = ServerBuilder::new(ServerConfig::default()).raw(store);
    let _server = RunningServer::spawn(server, listener, async {});

    let endpoint = crate::endpoint(address)?;
    let round_trip = async |number: u8| {
        let mut client = RawKvClient::new(channel_over(&endpoint, connector.clone()));
        let key = Bytes::from(vec![number]);
        let value = Bytes::from_iter((number..=u8::MAX).cycle().take(1 << 20));

        let put = pb::RawPutRequest {
            key: key.clone(),
            value: value.clone(),
            ..Default::default()
        };
        client.raw_put(put).await?;
        let found = client
            .raw_get(pb::RawGetRequest {
                key,
                ..Default::default()
            })
            .await?;
        assert!(
            found.into_inner().value == value,
            "bytes must arrive unchanged"
        );
        Ok::<_, tonic::Status>(())
    };
    try_join_all((0..4).map(round_trip)).await?;
    Ok(())
}
