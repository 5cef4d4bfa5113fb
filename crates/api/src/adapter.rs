//! Passes mutations to the stores and callers that know only flags.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::{Caller, Credential, Failure, Operation, Outcomes, Request, Store};

/// Returns the store, behind an adapter unless it [takes mutations](Store::takes_mutations). A
/// front end calls this once, and may then send any operation.
pub fn adapt_store(store: Arc<dyn Store>) -> Arc<dyn Store> {
    if store.takes_mutations() {
        store
    } else {
        Arc::new(WithFlags(store))
    }
}

/// Returns a caller that is shown each mutation as an [`Operation::Write`], at the cost of a copy.
/// A caller that denies writes by that variant would otherwise allow all mutations.
pub fn adapt_caller(caller: Arc<dyn Caller>) -> Arc<dyn Caller> {
    Arc::new(WithFlags(caller))
}

struct WithFlags<T: ?Sized>(Arc<T>);

impl Store for WithFlags<dyn Store> {
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        let requests = requests.into_iter().map(with_flags).collect();
        self.0.call(caller, requests)
    }

    fn confirm<'a>(&'a self, caller: &'a dyn Caller) -> BoxFuture<'a, Result<(), Failure>> {
        self.0.confirm(caller)
    }

    fn takes_mutations(&self) -> bool {
        true
    }

    fn cluster_id(&self) -> Option<u64> {
        self.0.cluster_id()
    }

    fn withholds_degraded(&self) -> bool {
        self.0.withholds_degraded()
    }
}

impl Caller for WithFlags<dyn Caller> {
    fn authorize(&self, request: &Request) -> Result<(), Failure> {
        match request.operation {
            Operation::Mutation(_) => self.0.authorize(&with_flags(request.clone())),
            _ => self.0.authorize(request),
        }
    }

    fn can_read_in(&self, keyspace: &str) -> bool {
        self.0.can_read_in(keyspace)
    }

    fn credential(&self) -> Option<Credential> {
        self.0.credential()
    }
}

fn with_flags(mut request: Request) -> Request {
    request.operation = request.operation.into_flags();
    request
}
