//! Commands that run a node or a gateway in this process.

use std::io::ErrorKind;

use dynamokv::{NodeConfig, StopSignal};
use dynamokv_gateway::{Gateway, GatewayConfig};
use dynamokv_rpc::pb::{Member, PlannedNode, PreviewChangeRequest};

use super::change::Plan;
use super::room::RoomCheck;
use crate::args::{ConfirmArgs, Flags, JoinArgs, ReplaceArgs};
use crate::error::{Error, Result};
use crate::log::Log;
use crate::node::{Connect, find_dead};
use crate::output::{Screen, note, print_line};

pub(super) async fn serve(flags: &Flags<NodeConfig>, screen: &Screen) -> Result<()> {
    match flags.settings(screen, NodeConfig::grow_caches)? {
        Some(config) => run(config).await,
        None => Ok(()),
    }
}

/// Runs a gateway.
pub(super) async fn gateway(flags: &Flags<GatewayConfig>, screen: &Screen) -> Result<()> {
    let Some(config) = flags.settings(screen, |_| ())? else {
        return Ok(());
    };
    let filter = with_audit(&config.log, config.tls_cert.is_some());
    let _log = Log::start(&filter, config.log_json)?;
    let mut stop = StopSignal::new().map_err(|error| with_hint(&error))?;
    dynamokv::raise_open_files_limit();
    let gateway = Gateway::start(config).await.map_err(|error| match error {
        dynamokv_gateway::Error::Listen { ref reason, .. }
            if reason.kind() == ErrorKind::AddrInUse =>
        {
            Error::Failed(error.to_string()).with_hint(
                "choose a free port with --http-listen (a gateway always serves HTTP), \
                 --redis-listen, --grpc-listen or --admin-listen",
            )
        }
        dynamokv_gateway::Error::Listen { address, reason } => {
            with_hint(&dynamokv::Error::Listen { address, reason })
        }
        error => Error::Usage(error.to_string()),
    })?;
    let grpc = gateway.grpc_address();
    let grpc = grpc.map_or(String::new(), |address| format!(", gRPC on {address}"));
    let redis = gateway.redis_address();
    let redis = redis.map_or(String::new(), |address| format!(", Redis on {address}"));
    print_line(&format!(
        "gateway listens on {}{grpc}{redis}",
        gateway.http_address()
    ));
    let received = stop.received().await;
    gateway.stop().await;
    received.map_err(|error| with_hint(&error))
}

/// Shows how much data would move to the new node, then runs it.
pub(super) async fn join(args: &JoinArgs, screen: &Screen) -> Result<()> {
    match args.settings.settings(screen, NodeConfig::grow_caches)? {
        Some(config) => confirm_and_run("join", config, None, &args.confirm(), screen).await,
        None => Ok(()),
    }
}

/// Shows how much data would move to the replacement of a dead node, then runs it.
pub(super) async fn replace(args: &ReplaceArgs, screen: &Screen) -> Result<()> {
    match args
        .join
        .settings
        .settings(screen, NodeConfig::grow_caches)?
    {
        Some(config) => {
            let dead = Some(args.target.as_str());
            confirm_and_run("replacement", config, dead, &args.join.confirm(), screen).await
        }
        None => Ok(()),
    }
}

async fn confirm_and_run(
    order: &'static str,
    mut config: NodeConfig,
    dead: Option<&str>,
    confirm: &ConfirmArgs,
    screen: &Screen,
) -> Result<()> {
    if config.seeds.is_empty() {
        return Err(Error::Usage(
            "a new node joins through a member: name one with --seed".to_owned(),
        ));
    }
    config.bootstrap = false;

    let loaded = config.security().load();
    let (_, security) =
        loaded.map_err(|(key, reason)| Error::Usage(format!("`{key}` {reason}")))?;
    let connect = Connect::to(config.seeds.clone(), security);
    let admin = connect.admin().await?;
    let members = admin.members().await?;

    let subject = dead
        .map(|dead| find_dead(&members, dead))
        .transpose()?
        .cloned();
    config.replace = subject
        .as_ref()
        .map(|dead| dead.node.clone())
        .or(config.replace);
    if let Some(dead) = &subject {
        describe_replacement(dead, &config);
    }

    let joining = PlannedNode {
        node: String::new(),
        weight: Some(config.weight.get()),
        zone: Some(config.zone.clone()),
        replaces: config.replace.clone().unwrap_or_default(),
    };
    let request = PreviewChangeRequest {
        joining: vec![joining],
        ..PreviewChangeRequest::default()
    };
    let new_node = Member {
        name: config.name.clone(),
        node: config.id.clone().unwrap_or_else(|| "a new node".to_owned()),
        ..Default::default()
    };

    let plan = Plan {
        order,
        admin: &admin,
        members: &members,
        subject: subject.unwrap_or(new_node),
        room: RoomCheck::warning(&connect).with_new_node(config.disk_free_bytes()),
    };
    match plan.confirm(request, confirm, screen).await? {
        None => Ok(()),
        Some(ordered) => {
            if !ordered.shown {
                for warning in &ordered.preview.warnings {
                    note(&format!("warning: {warning}"));
                }
            }
            run(config).await
        }
    }
}

/// Names the member to replace, and warns if the new node would not take its zone and weight.
fn describe_replacement(dead: &Member, new: &NodeConfig) {
    let name = &dead.name;
    note(&format!(
        "member to replace: {name} ({}) at {}",
        dead.node, dead.address
    ));

    let warn = |setting: &str, old: &str, new: &str| {
        if old != new {
            note(&format!(
                "warning: {name} has {setting} {old}, but this node has {setting} {new}; pass \
                 `--{setting} {old}` to keep it, or change it later with `dynamokv set-place`"
            ));
        }
    };
    warn("zone", &dead.zone, &new.zone);
    warn(
        "weight",
        &dead.weight.to_string(),
        &new.weight.get().to_string(),
    );
}

async fn run(config: NodeConfig) -> Result<()> {
    let filter = with_audit(&config.log, config.tls_cert.is_some());
    let log = Log::start(&filter, config.log_json)?;
    let ended = dynamokv::serve_with_names(config, print_line, |names| log.set_names(names)).await;
    ended.map_err(|error| with_hint(&error))
}

/// Logs the events of the audit log too, unless the filter says otherwise.
fn with_audit(filter: &str, identifies_callers: bool) -> String {
    if identifies_callers && !filter.contains("dynamokv::audit") {
        format!("{filter},dynamokv::audit=info")
    } else {
        filter.to_owned()
    }
}

/// Adds a hint to the error of a node that did not start or had to stop.
fn with_hint(error: &dynamokv::Error) -> Error {
    use dynamokv::storage::Error as Storage;
    let advice = match error {
        dynamokv::Error::Config(_) => return Error::Usage(error.to_string()),
        dynamokv::Error::Listen { reason, .. } => listen_hint(reason),
        dynamokv::Error::Storage(Storage::InUse { .. })
        | dynamokv::Error::DataDir {
            reason: Storage::InUse { .. },
            ..
        } => "stop the process that uses the folder, or use another one with --data-dir",
        _ => "fix the cause and start again; `--log info` logs more details",
    };
    Error::Failed(error.to_string()).with_hint(advice)
}

fn listen_hint(reason: &std::io::Error) -> &'static str {
    match reason.kind() {
        ErrorKind::AddrInUse => "stop the process that uses the port, or choose another port",
        ErrorKind::PermissionDenied => "use port 1024 or higher; lower ports need privileges",
        _ => {
            "use an address of this machine, such as 127.0.0.1:7070, or 0.0.0.0:7070 for all of them"
        }
    }
}
