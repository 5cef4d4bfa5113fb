//! Finds the service of a call by its path. The router of tonic would do that too, but every
//! program would compile axum for it.

use std::future::{poll_fn, ready};
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

use super::call::Answer;
use super::paths::serves;

type Call = Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Answer> + Send + Sync>;

/// The services of a server, with their names. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Routes(Arc<Vec<(&'static str, Call)>>);

impl Routes {
    pub(super) fn add_service<S>(&mut self, service: S) -> &mut Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = !, Future: Send + 'static>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
    {
        let call: Call = Arc::new(move |request| {
            let mut service = service.clone();
            Box::pin(async move {
                poll_fn(|context| service.poll_ready(context)).await?;
                service.call(request).await
            })
        });
        Arc::make_mut(&mut self.0).push((S::NAME, call));
        self
    }

    /// Calls the service that the path names. Answers UNIMPLEMENTED if there is none.
    pub(super) fn call(&self, request: Request<Body>) -> BoxFuture<'static, Answer> {
        let path = request.uri().path();
        match self.0.iter().find(|(name, _)| serves(path, name)) {
            Some((_, call)) => call(request),
            None => ready(Ok(Status::unimplemented("").into_http())).boxed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn a_call_reaches_only_the_service_of_its_path() {
        let (_reporter, health) = tonic_health::server::health_reporter();
        let mut routes = Routes::default();
        routes.add_service(health);

        let code = async |path| {
            let request = Request::post(path).body(Body::empty()).unwrap();
            let Ok(response) = routes.call(request).await;
            Status::from_header_map(response.headers()).unwrap().code()
        };
        // The service misses the message.
        assert_eq!(code("/grpc.health.v1.Health/Check").await, Code::Internal);
        for path in [
            "/grpc.health.v1.Healthy/Check",
            "/grpc.health.v1.Health",
            "/",
        ] {
            assert_eq!(code(path).await, Code::Unimplemented, "{path}");
        }
    }
}
