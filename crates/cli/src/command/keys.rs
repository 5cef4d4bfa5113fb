//! Lists the keys of a keyspace.

use bytes::Bytes;
use dynamokv_client::Client;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};

use super::client::connected;
use super::failure::failure;
use super::printed;
use crate::args::KeysArgs;
use crate::error::Result;
use crate::output::{Format, Screen};
use crate::view::{Keys, ListedKey};

pub(super) async fn keys(args: &KeysArgs, screen: &Screen) -> Result<()> {
    let name = &args.keyspace.name;
    let client = connected(&args.connect).await?.in_keyspace(name);
    let prefix = Bytes::from(args.prefix.clone().unwrap_or_default());
    let mut found = listing(&client, args, prefix).take(args.limit.unwrap_or(usize::MAX));

    let mut keys = Vec::new();
    while let Some(key) = found.next().await {
        let key = key.map_err(|error| failure("keys", &error))?;
        match screen.format {
            // Printed as they arrive: they may not fit into memory.
            Format::Table => printed(screen.write(key.line().as_bytes()))?,
            Format::Json => keys.push(key),
        }
    }

    match screen.format {
        Format::Table => Ok(()),
        Format::Json => printed(screen.show(&Keys::new(name, keys))),
    }
}

fn listing(
    client: &Client,
    args: &KeysArgs,
    prefix: Bytes,
) -> BoxStream<'static, dynamokv_client::Result<ListedKey>> {
    let untyped = |key: Bytes| ListedKey::new(&key, &[]);
    if args.types {
        let typed = client.keys_with_types(prefix);
        typed
            .map_ok(|found| ListedKey::new(&found.key, &found.types))
            .boxed()
    } else if args.items {
        client.partition_keys(prefix).map_ok(untyped).boxed()
    } else {
        client.keys_with_prefix(prefix).map_ok(untyped).boxed()
    }
}
