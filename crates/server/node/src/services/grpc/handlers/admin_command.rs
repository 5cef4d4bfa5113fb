//! Runs admin commands to their end, and records them in the audit log and as events.
//!
//! Each kind of request implements `AdminCommand`, and describes itself as *changes*: pairs of a
//! subject, such as `node/ID`, and what is to become of it.

use std::sync::Arc;

use dynamokv_rpc::pb::admin_server::SERVICE_NAME;
use dynamokv_rpc::{RequestId, pb};
use dynamokv_security::{Caller, Role, audit_command, serial_number};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tonic::{Request, Response, Status};
use tracing::Instrument;

use super::{access, denied};
use crate::local::admin_error::AdminError;

/// A request that changes the cluster, or shows its tokens.
pub(super) trait AdminCommand: Send + 'static {
    type Response: Send + 'static;
    const SERVICE: &str = SERVICE_NAME;
    const METHOD: &str;

    /// Returns each subject of the command, with what is to become of it.
    fn changes(&self) -> Vec<(String, String)>;

    /// Describes the command for every caller; `None` if it is no event of the cluster.
    fn event(&self) -> Option<String> {
        Some(describe(&self.changes()))
    }

    /// Returns the subject, if only the response names it.
    fn subject_in(_: &Self::Response) -> Option<String> {
        None
    }

    /// Returns a part of the command for which the role `maintain` is not enough.
    fn beyond_maintenance(&self) -> Option<&'static str> {
        None
    }
}

/// The admin commands in progress. They outlive the calls that sent them, and end with the server.
pub(super) struct AdminCommands {
    running: Mutex<JoinSet<()>>,
    audit_hook: AuditHook,
}

/// Receives the caller and the description of each command that has ended.
pub(super) type AuditHook = Arc<dyn Fn(&str, String) + Send + Sync>;

impl AdminCommands {
    pub(super) fn new(audit_hook: AuditHook) -> Self {
        Self {
            running: Mutex::default(),
            audit_hook,
        }
    }

    /// Checks the caller, and runs a command in a task of its own, so that a caller that
    /// disconnects cannot stop it halfway.
    pub(super) async fn run<C: AdminCommand, F>(
        &self,
        request: Request<C>,
        serve: impl FnOnce(C) -> F,
    ) -> Result<Response<C::Response>, Status>
    where
        F: Future<Output = Result<C::Response, AdminError>> + Send + 'static,
    {
        let access = access(&request)?.clone();
        let (_, mut extensions, command) = request.into_parts();
        let id = RequestId::current();
        let mut record = Record {
            caller: extensions.remove().unwrap_or_default(),
            identity: access.identity().map(|identity| identity.name().to_owned()),
            request: id.clone(),
            method: format!("/{}/{}", C::SERVICE, C::METHOD),
            changes: command.changes(),
            outcome: UNKNOWN.to_owned(),
            audit_hook: None,
        };
        if let Some(identity) = access.identity().filter(|of| !of.has(Role::Operate))
            && let Some(part) = command.beyond_maintenance()
        {
            let name = identity.name();
            record.outcome = format!("{name} does not have the role `operate`, which {part} needs");
            return Err(denied(record.outcome.clone()));
        }
        // A caller that denied its own certificate would lock itself out.
        let is_own = |subject: &str| {
            let named = subject
                .strip_prefix("certificate/")
                .and_then(|text| serial_number(text).ok());
            named.is_some() && named.as_deref() == record.caller.serial()
        };
        if record.changes.iter().any(|(subject, _)| is_own(subject)) {
            record.outcome = "a caller cannot deny its own certificate; use another one".to_owned();
            return Err(AdminError::Precondition(record.outcome.clone()).into());
        }
        // The hook is set after the checks, so that refused commands displace no other events.
        record.audit_hook = command
            .event()
            .map(|event| (Arc::clone(&self.audit_hook), event));
        let (answer, answered) = oneshot::channel();
        let work = access.scope(serve(command));
        let work = async move {
            let result = work.await;
            record.finish(result.as_ref().map(C::subject_in));
            // The caller may have stopped waiting.
            let _ = answer.send(result);
        };
        self.spawn(id, work);
        let result = answered.await.map_err(|_| Status::unknown(UNKNOWN))?;
        Ok(Response::new(result?))
    }

    fn spawn(&self, id: Option<RequestId>, work: impl Future<Output = ()> + Send + 'static) {
        let work = work.in_current_span();
        let mut running = self.running.lock();
        // A task that has ended keeps its memory until it is joined.
        while running.try_join_next().is_some() {}
        match id {
            Some(id) => running.spawn(id.scope(work)),
            None => running.spawn(work),
        };
    }
}

/// The audit events of a command. Dropping it writes them, so no end of the command goes
/// unrecorded.
struct Record {
    caller: Caller,
    identity: Option<String>,
    request: Option<RequestId>,
    method: String,
    changes: Vec<(String, String)>,
    outcome: String,
    /// The hook, and the description to pass to it.
    audit_hook: Option<(AuditHook, String)>,
}

impl Record {
    fn finish(mut self, result: Result<Option<String>, &AdminError>) {
        if let (Ok(Some(named)), Some((subject, _))) = (&result, self.changes.first_mut()) {
            subject.clone_from(named);
        }
        self.outcome = result.map_or_else(ToString::to_string, |_| DONE.to_owned());
    }
}

/// Describes changes for every caller. Only operators may learn of tokens.
pub(super) fn describe(changes: &[(String, String)]) -> String {
    let show = |(subject, change): &(String, String)| match subject.split('/').next() {
        Some("token") => format!("a token: {}", change.split(' ').next().unwrap_or_default()),
        _ if subject == THIS_NODE => format!("this node: {change}"),
        _ => format!("{}: {change}", subject.replacen('/', " ", 1)),
    };
    let mut changes: Vec<String> = changes.iter().map(show).collect();
    changes.dedup();
    changes.join("; ")
}

impl Drop for Record {
    fn drop(&mut self) {
        let request = self.request.as_ref().map(RequestId::as_str);
        let caller = &self.caller;
        let identity = self.identity.as_deref();
        if let Some((tell, event)) = &self.audit_hook {
            let address = caller.address().map(|address| address.ip().to_string());
            let by = identity.or(address.as_deref()).unwrap_or("-");
            let failed = if self.outcome == DONE {
                ""
            } else {
                " (failed)"
            };
            tell(by, format!("{event}{failed}"));
        }
        // One event each: in a text that is shortened, one change could hide another.
        for (subject, change) in &self.changes {
            let change = Some((subject.as_str(), change.as_str()));
            audit_command(
                caller,
                identity,
                request,
                &self.method,
                change,
                &self.outcome,
            );
        }
    }
}

/// Returns the changes of a command that has one subject.
pub(super) fn one(subject: impl Into<String>, change: impl Into<String>) -> Vec<(String, String)> {
    vec![(subject.into(), change.into())]
}

impl AdminCommand for pb::LeaveRequest {
    type Response = pb::LeaveResponse;
    const METHOD: &str = "Leave";

    fn changes(&self) -> Vec<(String, String)> {
        one(THIS_NODE, "leave")
    }
}

impl AdminCommand for pb::RemoveRequest {
    type Response = pb::RemoveResponse;
    const METHOD: &str = "Remove";

    fn changes(&self) -> Vec<(String, String)> {
        let change = if self.without_majority {
            "remove without a majority"
        } else {
            "remove"
        };
        one(format!("node/{}", self.node), change)
    }
}

impl AdminCommand for pb::SetPlaceRequest {
    type Response = pb::SetPlaceResponse;
    const METHOD: &str = "SetPlace";

    fn changes(&self) -> Vec<(String, String)> {
        let weight = self.weight.map(|weight| format!("weight={weight}"));
        let zone = self.zone.as_ref().map(|zone| format!("zone={zone}"));
        let both: Vec<String> = weight.into_iter().chain(zone).collect();
        one(THIS_NODE, both.join(" "))
    }
}

impl AdminCommand for pb::SnapshotRequest {
    type Response = pb::SnapshotResponse;
    const METHOD: &str = "Snapshot";

    fn changes(&self) -> Vec<(String, String)> {
        one(format!("snapshot/{}", self.name), "create")
    }
}

impl AdminCommand for pb::ChangeSettingsRequest {
    type Response = pb::SettingsResponse;
    const METHOD: &str = "ChangeSettings";

    fn changes(&self) -> Vec<(String, String)> {
        let change = |change: &pb::SettingChange| {
            let value = change.value.as_deref().unwrap_or("unset");
            (change.name.clone(), value.to_owned())
        };
        self.changes.iter().map(change).collect()
    }

    fn beyond_maintenance(&self) -> Option<&'static str> {
        self.changes.iter().find_map(|change| {
            match (change.name.split_once('/')?.0, change.value.as_deref()) {
                ("keyspace", Some("drop")) => Some("dropping a keyspace"),
                ("keyspace", Some("clear")) => Some("clearing a keyspace"),
                ("keyspace", Some("discard")) => Some("discarding late keys"),
                ("keyspace", Some(value)) if value.starts_with("replace") => {
                    Some("replacing a keyspace")
                }
                ("certificate", Some("denied")) => None,
                // Like a new token, that gives access.
                ("certificate", _) => Some("allowing a certificate again"),
                _ => None,
            }
        })
    }
}

impl AdminCommand for pb::CreateTokenRequest {
    type Response = pb::CreateTokenResponse;
    const METHOD: &str = "CreateToken";

    fn changes(&self) -> Vec<(String, String)> {
        let name = &self.name;
        let roles = self.roles.join(" ");
        let seconds = self.valid_for_s;
        one("token", format!("create for {seconds} s: {name} {roles}"))
    }

    fn subject_in(created: &Self::Response) -> Option<String> {
        Some(format!("token/{}", created.id))
    }
}

impl AdminCommand for pb::TokensRequest {
    type Response = pb::TokensResponse;
    const METHOD: &str = "Tokens";

    fn event(&self) -> Option<String> {
        None
    }

    fn changes(&self) -> Vec<(String, String)> {
        one("token", "list")
    }
}

impl AdminCommand for pb::RevokeTokenRequest {
    type Response = pb::RevokeTokenResponse;
    const METHOD: &str = "RevokeToken";

    fn changes(&self) -> Vec<(String, String)> {
        one(format!("token/{}", self.id), "revoke")
    }
}

/// The subject of a command about the node that writes the event.
const THIS_NODE: &str = "node";
const DONE: &str = "done";
const UNKNOWN: &str = "unknown: the node stopped or failed during the admin command";

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dynamokv_security::Access;
    use tokio::time::{sleep, timeout};

    use super::*;

    const WORK: Duration = Duration::from_secs(10);

    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl std::io::Write for Log {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// Requests a snapshot, and cancels the call in the middle of the work. Returns the audit log,
    /// after the server has run for `lifetime` more.
    async fn log_of_cancelled_command(lifetime: Duration) -> String {
        let log = Log::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false);
        let subscriber = subscriber.with_writer(move || writer.clone()).finish();
        let _logging = tracing::subscriber::set_default(subscriber);

        let mut request = Request::new(pb::SnapshotRequest {
            name: "monday".into(),
        });
        request.extensions_mut().insert(Access::default());
        let commands = AdminCommands::new(Arc::new(|_, _| {}));
        let call = commands.run(request, async |_| {
            sleep(WORK).await;
            Ok(pb::SnapshotResponse::default())
        });
        assert!(timeout(WORK / 2, call).await.is_err());

        sleep(lifetime).await;
        drop(commands);
        sleep(WORK).await;
        String::from_utf8_lossy(&log.0.lock()).into_owned()
    }

    #[tokio::test(start_paused = true)]
    async fn an_order_outlives_its_call_but_not_its_server_and_is_recorded_either_way() {
        for (lifetime, outcome) in [(WORK, "done"), (Duration::ZERO, "unknown")] {
            let log = log_of_cancelled_command(lifetime).await;
            let event = format!(r#"subject="snapshot/monday" change="create" outcome="{outcome}"#);
            assert!(log.contains(&event), "{log}");
        }
    }
}
