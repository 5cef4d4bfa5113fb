//! Serves `Control` from an [`AdminService`].

use std::sync::Arc;

use tonic::{Request, Response, Status};

use super::admin::Handler;
use super::order::{Order, describe, one};
use crate::AdminService;
use crate::pb::cancel_request::Scope;
use crate::pb::control_call::Operation;
use crate::pb::control_server::{Control, SERVICE_NAME};
use crate::pb::{ControlCall, ControlReply};

#[tonic::async_trait]
impl<S: AdminService> Control for Handler<S> {
    async fn run(&self, request: Request<ControlCall>) -> Result<Response<ControlReply>, Status> {
        if request.get_ref().operation.is_none() {
            return Err(Status::unimplemented(
                "operation: is unset, or of a later release",
            ));
        }

        let service = Arc::clone(&self.service);
        let serve = |call| async move { service.control(call).await };
        self.orders.run(request, serve).await
    }
}

impl Order for ControlCall {
    type Response = ControlReply;
    const SERVICE: &str = SERVICE_NAME;
    const METHOD: &str = "Run";

    fn changes(&self) -> Vec<(String, String)> {
        let (subject, change) = match &self.operation {
            Some(Operation::Cancel(cancel)) if cancel.dry_run => return Vec::new(),
            Some(Operation::Cancel(cancel)) => (subject_of(cancel.scope.as_ref()), "cancel"),
            Some(Operation::FindStranded(_)) | None => return Vec::new(),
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
        Some(Scope::All(_)) | None => "changes".to_owned(),
    }
}
