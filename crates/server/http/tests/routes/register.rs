//! The simplest linearizable keyspace: all keys are one register.

use std::sync::{Arc, Mutex};

use axum::{Extension, Router};
use bytes::Bytes;
use dynamokv_api::{
    Caller, ErrorKind, Failure, HybridTime, NodeId, Operation, Outcome, Outcomes, Reason, Request,
    Store, Value, Values, Write, concurrently,
};
use dynamokv_http::{Limits, key_routes};
use dynamokv_security::Access;

#[derive(Default)]
pub(crate) struct Register(pub(crate) Mutex<State>);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) version: u64,
    pub(crate) value: Option<Bytes>,
    /// Writes of other clients, of which one follows each refusal; `None` deletes.
    pub(crate) rivals: Vec<Option<Bytes>>,
    /// All writes that have arrived.
    pub(crate) writes: Vec<Write>,
}

impl Register {
    /// Returns a register with the version 7, and its routes.
    pub(crate) fn with(value: Option<&'static str>) -> (Arc<Self>, Router) {
        let register = Arc::new(Self(Mutex::new(State {
            version: 7,
            value: value.map(Bytes::from),
            ..State::default()
        })));
        let routes = key_routes(register.clone(), Limits::default());
        (register, routes.layer(Extension(Access::default())))
    }
}

impl State {
    fn serve(&mut self, request: Request) -> Outcome {
        let present = self.value.as_ref().map_or(0, |_| self.version);
        let mut reply = Values::new(Bytes::new(), Vec::new(), NodeId(1));
        let Operation::Write(write) = request.operation.into_flags() else {
            let value = |bytes| Value::new(bytes, HybridTime(0), String::new());
            reply.values.extend(self.value.clone().map(value));
            reply.version = Some(present);
            return Ok(reply.into());
        };
        self.writes.push(write.clone());
        if write.if_version.is_some_and(|wanted| wanted != present) {
            if let Some(value) = self.rivals.pop() {
                self.version += 1;
                self.value = value;
            }
            let mut failure = Failure::new(ErrorKind::Precondition, Reason::VersionDiffers, "no");
            failure.present_version = Some(present);
            return Err(failure);
        }
        self.version += 1;
        self.value = write.value;
        reply.version = Some(self.version);
        Ok(reply.into())
    }
}

impl Store for Register {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async {
            // Only tests with paused time wait for such a request.
            if request.keyspace == "slow" {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }
            self.0.lock().unwrap().serve(request)
        })
    }
}
