//! `Client`, the entry point of this crate: connecting, and the reads and writes of plain keys.
//!
//! A *handle* is a clone of a client with its own keyspace, options or TTL. All handles share the
//! connections and the topology. Other modules add further methods, and `call` runs each request.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::Failure;
use dynamokv_proto::pb::admin_client::AdminClient;
use dynamokv_ring::{NodeId, Placement};
use tonic::transport::Channel;

use crate::default_transport::Link;
use crate::prepare::{invalid, versions};
use crate::resolver::resolve_siblings;
use crate::shared::Shared;
use crate::unknown_outcome::Age;
use crate::{
    ClientConfig, Context, DefaultTransport, Error, Grpc, KeepSiblings, NewValue, Options,
    QuorumMode, Reason, Resolver, Result, Seen, Topology, Transport, Versions, Written, refresh,
};

/// A client of one cluster. Cheap to clone: clones share connections, the topology and the budgets
/// for retries and hedges. The client of a node in this process has the same type.
///
/// Dropping a returned future cancels the call; the outcome of a write is then unknown.
pub struct Client<T = DefaultTransport> {
    pub(crate) shared: Arc<Shared<T>>,
    keyspace: Arc<str>,
    /// The key whose items this handle reads and writes, if it is such a handle. Its own keys are
    /// then sort keys.
    pub(crate) partition_key: Option<Bytes>,
    pub(crate) options: Options,
    pub(crate) ttl: Option<Duration>,
    pub(crate) keeps_ttl: bool,
    /// Whether an update may go on if its first read fails.
    pub(crate) allows_unread: bool,
    /// The time since the first attempt, in a handle whose writes are retries.
    pub(crate) retries: Option<Age>,
    pub(crate) resolver: Arc<dyn Resolver>,
}

impl Client {
    /// Connects to a cluster through any of the seeds, each `host:port`, with the default
    /// configuration.
    ///
    /// # Errors
    /// [`Error::NoSeed`] if no seed answers within the timeout of a call.
    pub async fn connect<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> Result<Self> {
        Self::connect_with(ClientConfig::default(), seeds).await
    }

    /// Connects with another configuration.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect), and [`Error::Config`] for an
    /// invalid setting.
    pub async fn connect_with<S: Into<String>>(
        config: ClientConfig,
        seeds: impl IntoIterator<Item = S>,
    ) -> Result<Self> {
        let grpc = Grpc::new(config.connect_timeout, config.message_bytes_max);
        Self::over(DefaultTransport::remote(grpc), config, seeds).await
    }

    /// Connects with certificates, and identifies the client.
    ///
    /// ```no_run
    /// use std::sync::Arc;
    /// use dynamokv_client::{Client, ClientConfig, ClientSecurity, Credentials, Files, TlsMode};
    ///
    /// # async fn shop() -> Result<(), Box<dyn std::error::Error>> {
    /// let files = Files::with_certificate("certs/shop.crt", None, None);
    /// let security = ClientSecurity::tls(Arc::new(Credentials::load(files)?), TlsMode::Required);
    /// let client = Client::connect_secured(security, ClientConfig::default(), ["n1:7070"]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`connect_with`](Self::connect_with).
    #[cfg(feature = "tls")]
    pub async fn connect_secured<S: Into<String>>(
        security: crate::ClientSecurity,
        config: ClientConfig,
        seeds: impl IntoIterator<Item = S>,
    ) -> Result<Self> {
        let grpc = Grpc::new(config.connect_timeout, config.message_bytes_max);
        let transport = DefaultTransport::remote(grpc.secured(security));
        Self::over(transport, config, seeds).await
    }

    /// Returns a client for the admin service of a node, over this client's connection; `None` if
    /// the node is not a member, or if this client has no connections. A certificate identifies it,
    /// a token does not.
    pub fn admin(&self, node: NodeId) -> Option<AdminClient<Channel>> {
        let Link::Remote(grpc) = &self.shared.transport.0 else {
            return None;
        };

        let topology = self.topology();
        let channel = grpc.channel(&topology.node(node)?.address);
        let admin = AdminClient::new(channel.ok()?);
        Some(admin.max_decoding_message_size(self.shared.config.message_bytes_max))
    }
}

impl<T: Transport> Client<T> {
    /// Connects over a transport. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// As for [`connect_with`](Client::connect_with).
    pub async fn over<S: Into<String>>(
        transport: T,
        config: ClientConfig,
        seeds: impl IntoIterator<Item = S>,
    ) -> Result<Self> {
        config.validate()?;
        let seeds: Vec<String> = seeds.into_iter().map(Into::into).collect();
        let choice = refresh::fetch_first(&transport, &seeds, &config).await?;
        let shared = Arc::new(Shared::new(transport, config, seeds, choice.topology));
        let refreshing = refresh::refresh_periodically(Arc::downgrade(&shared), choice.is_doubtful);
        let refresher = tokio::spawn(refreshing);
        shared.set_refresher(refresher.abort_handle());
        Ok(Self::of(shared))
    }

    /// Returns the first handle of a client.
    pub(crate) fn of(shared: Arc<Shared<T>>) -> Self {
        Self {
            shared,
            keyspace: DEFAULT_KEYSPACE.into(),
            partition_key: None,
            options: Options::default(),
            ttl: None,
            keeps_ttl: false,
            allows_unread: false,
            retries: None,
            resolver: Arc::new(KeepSiblings),
        }
    }

    /// Names the zone in which the client runs, for all its handles. Requests go to the replicas
    /// in that zone, and to the others only if these fail or a read is hedged.
    ///
    /// A zone that no member [has](Topology::has_zone) changes nothing, and is logged as a warning.
    /// It is no error, because the nodes of a zone may join later or be removed.
    ///
    /// ```no_run
    /// # async fn shop() -> dynamokv_client::Result<()> {
    /// let client = dynamokv_client::Client::connect(["n1:7070"]).await?.with_zone("east");
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_zone(self, zone: &str) -> Self {
        self.shared.state.lock().zone = Some(zone.into());
        self.shared.check_zone();
        self
    }

    /// Returns a handle for another keyspace. Its name has 1 to 64 characters of a-z, 0-9, `_` and
    /// `-`; requests with an invalid name fail.
    #[must_use]
    pub fn in_keyspace(&self, name: &str) -> Self {
        Self {
            keyspace: name.into(),
            ..self.clone()
        }
    }

    /// Returns a handle with other options.
    #[must_use]
    pub fn with(&self, options: Options) -> Self {
        Self {
            options,
            ..self.clone()
        }
    }

    /// Returns a handle whose writes expire after `ttl`, whatever the keyspace says. It is rounded
    /// up to milliseconds, and at most 10 years. Each write begins it anew.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it is zero, as a time is that has run out.
    pub fn with_ttl(&self, ttl: Duration) -> Result<Self> {
        if ttl.is_zero() {
            let message =
                "ttl: 0, but must be at least 1 ms; delete the key, or use `never_expiring`";
            return Err(invalid(Failure::malformed(message)));
        }
        Ok(self.sending_ttl(ttl))
    }

    /// Returns a handle whose writes do not expire, whatever the keyspace's default TTL.
    #[must_use]
    pub fn never_expiring(&self) -> Self {
        self.sending_ttl(Duration::ZERO)
    }

    /// Returns a handle that sends this TTL unchecked. To a node, zero means never.
    pub(crate) fn sending_ttl(&self, ttl: Duration) -> Self {
        Self {
            ttl: Some(ttl),
            ..self.clone()
        }
    }

    /// Returns a handle whose writes change the value alone: the new one expires when the present
    /// one does, or the last of several. A write with an empty context replaces all values.
    ///
    /// A key without a value is created only with the TTL of
    /// [`with_ttl`](Self::with_ttl). Otherwise the write fails with
    /// [`Reason::NotFound`](dynamokv_api::Reason::NotFound).
    #[must_use]
    pub fn keeping_ttl(&self) -> Self {
        Self {
            keeps_ttl: true,
            ..self.clone()
        }
    }

    /// Returns a handle that merges siblings with `resolver` when it reads.
    #[must_use]
    pub fn resolving(&self, resolver: impl Resolver) -> Self {
        Self {
            resolver: Arc::new(resolver),
            ..self.clone()
        }
    }

    /// Reads a key. If the key does not exist, the result has no values.
    ///
    /// # Errors
    /// See [`Error`]. A read has no effect.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Versions> {
        self.get_after(key, &Context::new()).await
    }

    /// Reads the values of a key that the context does not cover: the rest, if a read returned
    /// [`more`](Versions::more).
    ///
    /// # Errors
    /// As for [`get`](Self::get).
    pub async fn get_after(&self, key: impl Into<Bytes>, context: &Context) -> Result<Versions> {
        let mut versions = self.read(key.into(), context).await?;
        versions.values = resolve_siblings(self.resolver.as_ref(), versions.values);
        Ok(versions)
    }

    /// Reads all pages of a key and keeps only their context, for a write that replaces or deletes
    /// all values, whatever their size.
    ///
    /// # Errors
    /// As for [`get`](Self::get).
    pub async fn seen(&self, key: impl Into<Bytes>) -> Result<Seen> {
        let key = key.into();
        // Wait for dropped writes of the key that may still arrive, so that the read sees them.
        self.shared.cancelled.outlast(self.token(&key)).await;

        let mut seen = Seen::default();
        loop {
            let page = self.read_page(key.clone(), &seen.context).await?;
            seen.values += page.values.len();
            seen.expiring += page
                .values
                .iter()
                .filter_map(|value| value.expires_ms)
                .count();
            seen.context = page.context;
            seen.degraded |= page.degraded;
            seen.last_writer |= page.last_writer;
            seen.is_linearizable = page.version.is_some();
            if !page.more {
                return Ok(seen);
            }
        }
    }

    /// Reads a key, then writes a value that replaces all values read, or those that are
    /// [lost](crate::Error::Damaged). It goes on [if too few replicas answer](Self::seen_for_put):
    /// the values that it has not seen stay as siblings.
    ///
    /// # Errors
    /// Those of the read, with nothing written, or those of [`put_with`](Self::put_with).
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<NewValue>) -> Result<Written> {
        let key = key.into();
        let seen = self.seen_for_put(key.clone()).await?.unwrap_or_default();
        // The context of a linearizable key is a condition on its version, which a plain put must
        // not have.
        let context = match seen.is_linearizable {
            true => Context::new(),
            false => seen.context,
        };
        let written = self.put_with(key, value, &context).await?;
        Ok(written.after_read(seen.degraded))
    }

    /// Writes a value. It replaces the values that the context covers, and is concurrent with all
    /// others.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::outcome`] tells whether the
    /// write was applied. [`Error::VersionDiffers`] if a linearizable key has changed since.
    pub async fn put_with(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<NewValue>,
        context: &Context,
    ) -> Result<Written> {
        let prepared = self.prepare_put(key.into(), value.into(), context);
        self.write(prepared).await
    }

    /// Reads a key, then deletes all values read, or those that are
    /// [lost](crate::Error::Damaged). Returns `None` if there were none. It fails if the key has
    /// items or a counter, set or map instead. Beside a value those [remain](Self::remains), and
    /// [`delete_all`](Self::delete_all) deletes them too.
    ///
    /// Where siblings are kept, it fails if a [degraded](Versions::degraded) read finds no value.
    /// Where the last writer wins, it goes on then, and after a failed read too.
    ///
    /// # Errors
    /// Those of the read, with nothing deleted, or those of [`delete_with`](Self::delete_with).
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Option<Written>> {
        let key = key.into();
        let written = match self.seen(key.clone()).await {
            Ok(seen) if seen.values > 0 && seen.is_linearizable => self.delete_any(key).await?,
            Ok(seen) if seen.values > 0 => {
                let written = self.delete_with(key, &seen.context).await?;
                written.after_read(seen.degraded)
            }
            Ok(seen) if seen.degraded => self.delete_unseen(key, &seen).await?,
            // No value was found, in this arm and the next two. This is a retry, and its first
            // attempt may still arrive and delete a later value. So the delete is sent anyway: it
            // returns only when the deadline of that attempt has passed.
            Ok(seen) if seen.last_writer && self.retries.is_some() => {
                self.delete_with(key, &seen.context).await?
            }
            // A first attempt is sent anyway, so that the node can report a key that has items
            // instead of a value. The node also learns the caller's own idempotency key, without
            // which a second delivery would delete a later value.
            Ok(seen)
                if self.retries.is_none() && (!seen.is_linearizable || self.names_its_writes()) =>
            {
                self.delete_any(key).await?;
                return Ok(None);
            }
            Ok(_) => return self.delete_nothing(key).await,
            // The first attempt may have deleted a value beside the counter, set or map.
            Err(Error::Precondition(details))
                if details.reason == Reason::WrongType && self.retries.is_some() =>
            {
                return Ok(None);
            }
            Err(Error::Damaged(_)) => self.delete_any(key).await?,
            Err(error @ Error::NotApplied(_))
                if self.options.mode == QuorumMode::Sloppy && !self.keeps_siblings().await =>
            {
                self.delete_unread(key, error).await?
            }
            Err(error) => return Err(self.unsent(error)),
        };
        Ok(Some(written))
    }

    /// Deletes the values that the node finds.
    async fn delete_any(&self, key: Bytes) -> Result<Written> {
        let prepared = self.prepare_delete_of(key, &Context::new(), true);
        self.write(prepared).await
    }

    /// Deletes the values that the context covers; others stay. The context must not be empty.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::outcome`] tells whether the
    /// delete was applied. [`Error::VersionDiffers`] if a linearizable key has changed since.
    pub async fn delete_with(&self, key: impl Into<Bytes>, context: &Context) -> Result<Written> {
        let prepared = self.prepare_delete(key.into(), context);
        self.write(prepared).await
    }

    /// The topology that this client uses now.
    pub fn topology(&self) -> Arc<Topology> {
        self.shared.topology()
    }

    /// The replicas of a key in order of preference; empty if the ring is unknown.
    pub fn owners(&self, key: &[u8]) -> Vec<NodeId> {
        let topology = self.topology();
        let ring = topology.ring();
        ring.map_or_else(Vec::new, |ring| ring.owners(self.token(key)).to_vec())
    }

    /// The keyspace of this handle.
    pub fn keyspace(&self) -> &str {
        &self.keyspace
    }

    pub(crate) async fn read(&self, key: Bytes, after: &Context) -> Result<Versions> {
        let first = self.read_page(key.clone(), after).await?;
        self.read_remaining(key, first).await
    }

    /// Appends the next pages, until all are read or the size limit of a read is reached.
    pub(crate) async fn read_remaining(&self, key: Bytes, mut read: Versions) -> Result<Versions> {
        while read.more && read.bytes() < self.shared.config.message_bytes_max {
            let page = self.read_page(key.clone(), &read.context).await?;
            read.append(page);
        }
        Ok(read)
    }

    async fn read_page(&self, key: Bytes, after: &Context) -> Result<Versions> {
        let prepared = self.prepare_get(key, after);
        let completed = self.shared.call(prepared, &self.options).await?;
        versions(completed)
    }
}

impl<T> Clone for Client<T> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            keyspace: Arc::clone(&self.keyspace),
            partition_key: self.partition_key.clone(),
            options: self.options.clone(),
            ttl: self.ttl,
            keeps_ttl: self.keeps_ttl,
            allows_unread: self.allows_unread,
            retries: self.retries,
            resolver: Arc::clone(&self.resolver),
        }
    }
}

impl<T> fmt::Debug for Client<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("keyspace", &self.keyspace)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

pub(crate) const DEFAULT_KEYSPACE: &str = "default";
