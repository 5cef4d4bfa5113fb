//! The sender of a request, as a `Store` sees it: the trait by which the store checks the sender's
//! roles, and by which a proxy passes the sender's identity on to a node.

use std::sync::Arc;

use crate::{Failure, ListKeys, Request};

/// The headers by which a proxy names a caller to a node, each with its name.
pub type Credential = Arc<[(&'static str, String)]>;

/// The sender of a request, as a server has identified it.
pub trait Caller: Send + Sync {
    /// Checks that the caller has the role that the request needs for its key.
    ///
    /// # Errors
    /// A failure of the kind `Denied`, which names the role.
    fn authorize(&self, request: &Request) -> Result<(), Failure>;

    /// Returns whether the caller may read some keys of a keyspace.
    fn can_read_in(&self, keyspace: &str) -> bool {
        let listing = Request::new(keyspace, "", ListKeys::default());
        self.authorize(&listing).is_ok()
    }

    /// Returns how a proxy names this caller to a node; `None` if the proxy acts in its own name.
    fn credential(&self) -> Option<Credential> {
        None
    }
}

/// The program that holds the store. It may send every request.
#[derive(Debug, Clone, Copy, Default)]
pub struct Trusted;

impl Caller for Trusted {
    fn authorize(&self, _: &Request) -> Result<(), Failure> {
        Ok(())
    }
}
