//! `Client::create_keyspace`. The creation travels as a get whose field `program` has the encoded
//! settings, so it is routed and retried like a read.

use dynamokv_api::{Creation, ErrorKind, KeyspaceSettings};
use dynamokv_proto::pb;
use dynamokv_ring::Token;

use crate::prepare::Prepared;
use crate::retry::Kind;
use crate::wire::Request;
use crate::{Client, Error, Result, Transport};

impl<T: Transport> Client<T> {
    /// Creates a keyspace, which needs the role `maintain`. Succeeds if it exists with these
    /// settings, so a program can call this at each start.
    ///
    /// ```no_run
    /// # async fn create(client: dynamokv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// client.create_keyspace("carts", Default::default()).await?;
    /// client.create_keyspace("sessions", "last-writer ttl-s=1800".parse()?).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Precondition`] names the settings in which an existing keyspace differs. After
    /// [`Error::Unknown`], call again.
    pub async fn create_keyspace(&self, name: &str, settings: KeyspaceSettings) -> Result<()> {
        let prepared = Prepared {
            token: Token::of(name.as_bytes(), &[]),
            kind: Kind::Read,
            request: Request::Get(pb::GetRequest {
                keyspace: name.to_owned(),
                program: Creation::new(settings).program(),
                ..pb::GetRequest::default()
            }),
        };

        match self.shared.call(prepared, &self.options).await {
            Ok(_) => Ok(()),
            // It travels as a read, but an attempt without an answer may have created the keyspace.
            Err(Error::NotApplied(details)) => Err(Error::of(ErrorKind::Unknown, details)),
            Err(error) => Err(error),
        }
    }
}
