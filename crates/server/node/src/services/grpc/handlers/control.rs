//! Serves the gRPC service `Control`, whose one method `Run` carries several operations, such as a
//! cancellation or the removal of a zone. This file checks the role of the caller, and describes
//! each operation for the audit log.

use std::sync::Arc;

use dynamokv_rpc::RequestId;
use dynamokv_rpc::pb::cancel_request::Scope;
use dynamokv_rpc::pb::control_call::Operation;
use dynamokv_rpc::pb::control_server::{Control, SERVICE_NAME};
use dynamokv_rpc::pb::{ControlCall, ControlReply};
use dynamokv_security::{Role, audit};
use tonic::{Request, Response, Status};

use super::admin_command::{AdminCommand, describe, one};
use super::{Handler, access, denied};

#[tonic::async_trait]
impl Control for Handler {
    async fn run(&self, request: Request<ControlCall>) -> Result<Response<ControlReply>, Status> {
        authorize(&request)?;
        if request.get_ref().operation.is_none() {
            return Err(Status::unimplemented(
                "operation: is unset, or of a later release",
            ));
        }

        let service = Arc::clone(&self.service);
        let serve = |call| async move { service.control(call).await };
        self.commands.run(request, serve).await
    }
}

/// Checks the role of the caller, which depends on the operation and so is not known by the path.
fn authorize(request: &Request<ControlCall>) -> Result<(), Status> {
    let access = access(request)?;
    // Where no identities are required, everything is allowed.
    let Some(identity) = access.identity() else {
        return Ok(());
    };

    // The report on the loss of zones tells only what every identity can derive from the ring and
    // the settings.
    let is_for_all = matches!(request.get_ref().operation, Some(Operation::Survival(_)));
    if is_for_all || identity.has_for_all(Role::Maintain) {
        return Ok(());
    }

    let name = identity.name();
    let reason = format!("{name} does not have the role `maintain`");
    let method = format!("/{SERVICE_NAME}/{}", ControlCall::METHOD);
    let id = RequestId::current();
    let id = id.as_ref().map(RequestId::as_str);
    audit(access.caller(), Some(name), id, &method, &reason);
    Err(denied(reason))
}

impl AdminCommand for ControlCall {
    type Response = ControlReply;
    const SERVICE: &str = SERVICE_NAME;
    const METHOD: &str = "Run";

    fn changes(&self) -> Vec<(String, String)> {
        let (subject, change) = match &self.operation {
            Some(Operation::Cancel(cancel)) if cancel.dry_run => return Vec::new(),
            Some(Operation::Cancel(cancel)) => {
                (subject_of(cancel.scope.as_ref()), "cancel".to_owned())
            }
            Some(Operation::RemoveZone(removal)) if removal.dry_run => return Vec::new(),
            Some(Operation::RemoveZone(removal)) => {
                let how = if removal.without_majority {
                    " without a majority"
                } else {
                    ""
                };
                let change = format!("remove{how}, and keep {} replicas", removal.replicas);
                (format!("zone/{}", removal.zone), change)
            }
            // The other operations only read.
            _ => return Vec::new(),
        };

        match self.on_behalf_of.as_str() {
            "" => one(subject, change),
            user => one(subject, format!("{change} for {user}")),
        }
    }

    fn event(&self) -> Option<String> {
        let changes = self.changes();
        (!changes.is_empty()).then(|| describe(&changes))
    }
}

fn subject_of(scope: Option<&Scope>) -> String {
    match scope {
        Some(Scope::Node(node)) => format!("node/{node}"),
        Some(Scope::Replicas(_)) => "replicas".to_owned(),
        _ => "changes".to_owned(),
    }
}
