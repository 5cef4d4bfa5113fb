//! A host adds a service of its own to a server with TLS.

use std::future::{Ready, poll_fn, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use dynamokv_rpc::{RunningServer, ServerBuilder, ServerConfig, Service, endpoint, http};
use dynamokv_security::{Access, ClientSecurity, Secret, SecuritySettings, TlsMode};
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Code, Status};

/// Answers each call with the name of its caller.
#[derive(Clone)]
struct Greeter;

impl NamedService for Greeter {
    const NAME: &str = "shop.Greeter";
}

impl Service<http::Request<Body>> for Greeter {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = Ready<Result<Self::Response, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let caller = request.extensions().get::<Access>().unwrap().identity();
        ready(Ok(
            Status::ok(caller.map_or("nobody", |it| it.name())).into_http()
        ))
    }
}

/// Starts a server with a secret. Returns what it answers a holder of the secret, and a stranger.
async fn greetings(clients: TlsMode) -> [Status; 2] {
    let settings = SecuritySettings {
        secret: vec![Secret::create().unwrap()],
        clients: Some(clients),
        ..SecuritySettings::default()
    };
    let (guard, security) = settings.load().unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = endpoint(&listener.local_addr().unwrap().to_string()).unwrap();
    let server = ServerBuilder::new(ServerConfig::default()).guard(Arc::new(guard));
    let _server = RunningServer::spawn(server.add_service(Greeter), listener, async {});

    let greet = async |security: ClientSecurity| {
        let mut channel = security.channel(&endpoint);
        poll_fn(|context| channel.poll_ready(context))
            .await
            .unwrap();

        let request = http::Request::post("/shop.Greeter/Greet");
        let request = request.header("content-type", "application/grpc");
        let response = channel
            .call(request.body(Body::empty()).unwrap())
            .await
            .unwrap();
        Status::from_header_map(response.headers()).unwrap()
    };
    [
        greet(security).await,
        greet(ClientSecurity::plain_text()).await,
    ]
}

#[tokio::test]
async fn the_service_learns_its_caller_and_needs_one_where_the_server_does() {
    let [holder, stranger] = greetings(TlsMode::Required).await;
    assert_eq!((holder.code(), holder.message()), (Code::Ok, "node"));
    assert_eq!(stranger.code(), Code::Unauthenticated, "{stranger:?}");

    let [_, stranger] = greetings(TlsMode::Off).await;
    assert_eq!((stranger.code(), stranger.message()), (Code::Ok, "nobody"));
}
