//! A service of the program's own answers the reads of gRPC clients.

use dynamokv_rpc::api::{Failure, Request};
use dynamokv_rpc::pb::{GetRequest, kv_client::KvClient};
use dynamokv_rpc::tonic::Code;
use dynamokv_rpc::{KvFrontEnd, ServerBuilder, ServerConfig};

async fn square(request: Request) -> Result<Option<String>, Failure> {
    match String::from_utf8_lossy(&request.key).parse::<u32>() {
        Ok(number) => Ok(Some(u64::from(number).pow(2).to_string())),
        Err(_) => Err(Failure::malformed("no number")),
    }
}

#[tokio::test]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = format!("http://{}", listener.local_addr()?);
    let server = ServerBuilder::new(ServerConfig::default()).store(KvFrontEnd::read_only(square));
    tokio::spawn(server.serve(listener, std::future::pending()));

    let mut client = KvClient::connect(address).await?;
    let get = |key: &'static str| GetRequest {
        key: key.into(),
        ..GetRequest::default()
    };
    let found = client.get(get("12")).await?.into_inner();
    assert_eq!(found.values[0].value, "144");

    let refused = client.get(get("twelve")).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert_eq!(refused.message(), "no number");
    Ok(())
}
