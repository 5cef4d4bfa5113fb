//! The gRPC handlers of the services for operators. They check the roles that depend on the content
//! of a request, record admin commands, and pass each call on to [`Services`].

mod admin;
mod admin_command;
mod control;
mod monitor;
mod records;

use std::sync::Arc;

use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_rpc::{ServerBuilder, pb, status_of};
use dynamokv_security::Access;
use dynamokv_storage::Part;
use tonic::{Request, Response, Status};

use self::admin_command::AdminCommands;
use super::Services;

type Answer<T> = Result<Response<T>, Status>;

/// Implements all these services, each in one of the modules here.
struct Handler {
    service: Arc<Services>,
    commands: AdminCommands,
}

/// Adds the services to a server. Its limit of requests applies only to `Records`, so operators
/// have access under overload.
pub(super) fn add_to(server: ServerBuilder, service: Arc<Services>) -> ServerBuilder {
    // Each replica accepts siblings up to the limit, so their join may have several times as much.
    let limit = service.core.config.server().client_message_bytes_max() + 4 * Part::BYTES_MAX;

    let audit_hook = Arc::clone(&service);
    let commands = AdminCommands::new(Arc::new(move |by, text| audit_hook.command_ended(by, text)));
    let handler = Arc::new(Handler { service, commands });
    let handler = || Arc::clone(&handler);

    let records = pb::records_server::RecordsServer::from_arc(handler());
    let backups = pb::backups_server::BackupsServer::from_arc(handler());
    let recovery = pb::recovery_server::RecoveryServer::from_arc(handler());
    server
        .add_service(pb::admin_server::AdminServer::from_arc(handler()))
        .add_service(pb::control_server::ControlServer::from_arc(handler()))
        .add_service(pb::keyspaces_server::KeyspacesServer::from_arc(handler()))
        .add_service(records.max_decoding_message_size(limit))
        .add_service(backups.max_decoding_message_size(limit))
        .add_service(recovery.max_decoding_message_size(limit))
        .add_service(pb::resources_server::ResourcesServer::from_arc(handler()))
        .add_service(pb::monitor_server::MonitorServer::from_arc(handler()))
        .add_service(pb::workers_server::WorkersServer::from_arc(handler()))
}

/// Returns what the server has found out about the caller.
fn access<M>(request: &Request<M>) -> Result<&Access, Status> {
    let access = request.extensions().get();
    access.ok_or_else(|| denied("no server has identified the caller"))
}

fn denied(reason: impl Into<String>) -> Status {
    status_of(Failure::new(ErrorKind::Denied, Reason::Denied, reason).into())
}
