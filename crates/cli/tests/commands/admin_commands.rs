//! Admin commands against an imitated node, which loses responses or lacks disk space.

use std::future::pending;

use dynamokv_rpc::pb::admin_server::{Admin, AdminServer};
use dynamokv_rpc::pb::control_server::{Control, ControlServer};
use dynamokv_rpc::pb::resources_server::{Resources, ResourcesServer};
use dynamokv_rpc::pb::{self, NodeStatus};
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};

use crate::program::{Dynamokv, exit};

/// A node that answers all queries, but no change.
struct Node {
    address: String,
    /// The status returned for changes; `None` never answers.
    instead: Option<Code>,
}

impl Node {
    async fn lose<A>(&self) -> Result<Response<A>, Status> {
        match self.instead {
            Some(code) => Err(Status::new(code, "words")),
            None => pending().await,
        }
    }
}

fn members(address: &str) -> pb::MembersResponse {
    let member = |node: &str| pb::Member {
        node: node.to_owned(),
        name: node.to_owned(),
        status: NodeStatus::Up.into(),
        in_ring: true,
        live: true,
        address: address.to_owned(),
        ..pb::Member::default()
    };
    pb::MembersResponse {
        members: vec![member("n1"), member("n2")],
    }
}

fn status() -> pb::StatusResponse {
    pb::StatusResponse {
        node: "n1".to_owned(),
        ..pb::StatusResponse::default()
    }
}

fn preview() -> pb::PreviewChangeResponse {
    let share = pb::PlannedShare {
        node: "n2".to_owned(),
        bytes_in: 100 << 20,
        ..pb::PlannedShare::default()
    };
    pb::PreviewChangeResponse {
        nodes: vec![share],
        ..pb::PreviewChangeResponse::default()
    }
}

struct Disk {
    free_mib: u64,
}

#[tonic::async_trait]
impl Resources for Disk {
    async fn read_resources(
        &self,
        _: Request<pb::ReadResourcesRequest>,
    ) -> Result<Response<pb::ReadResourcesResponse>, Status> {
        let mut resources = pb::ReadResourcesResponse::default();
        resources.disk_free_bytes = Some(self.free_mib << 20);
        Ok(Response::new(resources))
    }
}

/// Has no zone to lose, and no data to strand.
struct OneZone;

#[tonic::async_trait]
impl Control for OneZone {
    async fn run(
        &self,
        call: Request<pb::ControlCall>,
    ) -> Result<Response<pb::ControlReply>, Status> {
        use pb::{control_call::Operation, control_reply::Outcome};

        let mut reply = pb::ControlReply::default();
        reply.outcome = Some(match call.into_inner().operation {
            Some(Operation::Survival(_)) => Outcome::Survival(Default::default()),
            _ => Outcome::FindStranded(Default::default()),
        });
        Ok(Response::new(reply))
    }
}

macro_rules! node {
    (
        queries { $($query:ident($asked:ident) -> $answer:ident = $given:expr;)* }
        commands { $($command:ident($request:ident) -> $done:ident;)* }
    ) => {
        #[tonic::async_trait]
        impl Admin for Node {
            $(async fn $query(&self, _: Request<pb::$asked>) -> Result<Response<pb::$answer>, Status> {
                Ok(Response::new($given))
            })*
            $(async fn $command(&self, _: Request<pb::$request>) -> Result<Response<pb::$done>, Status> {
                self.lose().await
            })*
            async fn members(&self, _: Request<pb::MembersRequest>) -> Result<Response<pb::MembersResponse>, Status> {
                Ok(Response::new(members(&self.address)))
            }
            /// Succeeds if the request has no timeout.
            async fn snapshot(
                &self,
                request: Request<pb::SnapshotRequest>,
            ) -> Result<Response<pb::SnapshotResponse>, Status> {
                if self.instead.is_some() || request.metadata().contains_key("grpc-timeout") {
                    return self.lose().await;
                }
                let path = request.into_inner().name;
                Ok(Response::new(pb::SnapshotResponse { path }))
            }
        }
    };
}

node! {
    queries {
        status(StatusRequest) -> StatusResponse = status();
        ring(RingRequest) -> RingResponse = Default::default();
        hints(HintsRequest) -> HintsResponse = Default::default();
        exchanges(ExchangesRequest) -> ExchangesResponse = Default::default();
        read_local(ReadLocalRequest) -> ReadLocalResponse = Default::default();
        preview_change(PreviewChangeRequest) -> PreviewChangeResponse = preview();
        transfers(TransfersRequest) -> TransfersResponse = Default::default();
        settings(SettingsRequest) -> SettingsResponse = Default::default();
        keyspace_size(KeyspaceSizeRequest) -> KeyspaceSizeResponse = Default::default();
        tokens(TokensRequest) -> TokensResponse = Default::default();
    }
    commands {
        leave(LeaveRequest) -> LeaveResponse;
        remove(RemoveRequest) -> RemoveResponse;
        set_place(SetPlaceRequest) -> SetPlaceResponse;
        change_settings(ChangeSettingsRequest) -> SettingsResponse;
        create_token(CreateTokenRequest) -> CreateTokenResponse;
        revoke_token(RevokeTokenRequest) -> RevokeTokenResponse;
    }
}

/// Returns a command line for such a node, which runs as long as the test.
async fn shell(instead: Option<Code>) -> Dynamokv {
    shell_with(instead, None).await
}

async fn shell_with(instead: Option<Code>, disk: Option<Disk>) -> Dynamokv {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = Node {
        address: address.clone(),
        instead,
    };
    let server = Server::builder()
        .add_service(AdminServer::new(node))
        .add_service(ControlServer::new(OneZone))
        .add_optional_service(disk.map(ResourcesServer::new));
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    Dynamokv::through([address.as_str()])
}

const ADMIN_COMMANDS: [&[&str]; 7] = [
    &["leave", "--yes"],
    &["remove", "n2", "--yes"],
    &["set-place", "--weight", "200", "--yes"],
    &["set-replicas", "5", "--yes"],
    &["settings", "feature-delay-s=60"],
    &["snapshot", "monday"],
    &["token", "create", "shop", "--role", "read"],
];

#[tokio::test]
async fn a_change_without_response_has_an_unknown_outcome() {
    for (code, expected) in [
        (Code::Unavailable, 5),
        (Code::DeadlineExceeded, 5),
        (Code::Cancelled, 5),
        (Code::ResourceExhausted, 4),
        (Code::FailedPrecondition, 6),
    ] {
        let shell = shell(Some(code)).await;
        for command in ADMIN_COMMANDS {
            let ended = shell.run(command).await;
            assert_eq!(exit(&ended), expected, "{command:?}, {code}: {ended:?}");
            let message = String::from_utf8(ended.stderr).unwrap();
            let is_unknown = message.contains("may have been applied");
            assert_eq!(is_unknown, expected == 5, "{command:?}, {code}: {message}");
        }
    }
}

#[tokio::test]
async fn a_change_that_times_out_has_an_unknown_outcome() {
    let shell = shell(None).await;
    let ended = shell.run(&["leave", "--yes", "--wait-ms", "3000"]).await;
    assert_eq!(exit(&ended), 5, "{ended:?}");
}

#[tokio::test]
async fn a_snapshot_has_no_timeout() {
    let ended = shell(None).await.run(&["snapshot", "monday"]).await;
    assert_eq!(exit(&ended), 0, "{ended:?}");
}

#[tokio::test]
async fn a_change_that_clearly_does_not_fit_is_not_sent() {
    const SENT: i32 = 4;
    const REFUSED: i32 = 6;

    for (free_mib, line, code) in [
        (74, "leave --dry-run", 0),
        (74, "leave --yes", REFUSED),
        (74, "set-place --weight 50 --yes", REFUSED),
        (74, "set-replicas 4 --yes", REFUSED),
        (74, "leave --yes --ignore-space", SENT),
        (74, "remove n1 --dry-run", 0),
        (74, "remove n1 --yes", SENT),
        (154, "leave --yes", SENT),
    ] {
        let shell = shell_with(Some(Code::ResourceExhausted), Some(Disk { free_mib })).await;
        let ended = shell.run(&Vec::from_iter(line.split(' '))).await;
        assert_eq!(exit(&ended), code, "{line}: {ended:?}");

        let told = format!("{ended:?}");
        let shortage = "n2 would receive about 100.0 MiB, but has only 10.0 MiB free";
        assert!(code == SENT || told.contains(shortage), "{line}: {told}");
    }
}
