//! A store that has one response, and keeps the last request.

use std::sync::{Arc, Mutex};

use axum::Extension;
use dynamokv_api::{Caller, Outcomes, Request, Response, Store};
use dynamokv_http::{Limits, key_routes};
use dynamokv_security::Access;
use futures_util::stream::{self, StreamExt};

use crate::{Answer, call};

pub(crate) struct Fixed {
    response: Response,
    last: Mutex<Option<Request>>,
}

impl Store for Fixed {
    fn call<'a>(&'a self, _: &'a dyn Caller, mut requests: Vec<Request>) -> Outcomes<'a> {
        *self.last.lock().unwrap() = requests.pop();
        stream::iter([(0, Ok(self.response.clone()))]).boxed()
    }
}

impl Fixed {
    pub(crate) fn new(response: impl Into<Response>) -> Arc<Self> {
        Arc::new(Self {
            response: response.into(),
            last: Mutex::default(),
        })
    }

    /// `line` has the method, the path after the keyspace, and the body if there is one.
    pub(crate) async fn ask(self: &Arc<Self>, line: &str, headers: &[(&str, &str)]) -> Answer {
        let (method, rest) = line.split_once(' ').unwrap();
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));

        let routes = key_routes(self.clone(), Limits::default());
        let routes = routes.layer(Extension(Access::current()));
        let path = format!("/v1/keyspaces/default/{path}");
        call(&routes, method, &path, headers, body.to_owned()).await
    }

    pub(crate) fn take(&self) -> Option<Request> {
        self.last.lock().unwrap().take()
    }
}
