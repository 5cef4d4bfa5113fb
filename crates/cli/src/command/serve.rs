//! Commands that run a node or a gateway in this process: `dynamokv serve`, `gateway`, `join` and
//! `replace`. The last two first show what the new node would change, and ask for confirmation.

use std::io::ErrorKind;
use std::num::NonZeroU32;
use std::sync::Once;

use dynamokv::{NodeConfig, StopSignal, ring};
use dynamokv_gateway::{Gateway, GatewayConfig};
use dynamokv_rpc::pb::{Member, PlannedNode, PreviewChangeRequest};
use dynamokv_security::{Role, SecuritySettings};
use dynamokv_settings::Loaded;

use super::change::Plan;
use super::free_space::SpaceCheck;
use crate::args::{ConfirmArgs, Flags, JoinArgs, ReplaceArgs};
use crate::error::{Error, Result};
use crate::log::Log;
use crate::node::{Connect, find_dead};
use crate::output::{Screen, note, print_line};
use crate::systemd;

pub(super) async fn serve(flags: &Flags<NodeConfig>, screen: &Screen) -> Result<()> {
    match flags.settings(screen, adapt)? {
        Some(config) => run(config).await,
        None => Ok(()),
    }
}

/// Runs a gateway.
pub(super) async fn gateway(flags: &Flags<GatewayConfig>, screen: &Screen) -> Result<()> {
    let Some(config) = flags.settings(screen, check_gateway)? else {
        return Ok(());
    };
    let filter = with_audit(&config.log, config.security().has_tls());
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
    systemd::notify_ready();

    let received = stop.received().await;
    gateway.stop().await;
    received.map_err(|error| with_hint(&error))
}

/// Shows how much data would move to the new node, then runs it.
pub(super) async fn join(args: &JoinArgs, screen: &Screen) -> Result<()> {
    match args.settings.settings(screen, adapt)? {
        Some(config) => confirm_and_run("join", config, None, &args.confirm(), screen).await,
        None => Ok(()),
    }
}

/// Shows how much data would move to the replacement of a dead node, then runs it.
pub(super) async fn replace(args: &ReplaceArgs, screen: &Screen) -> Result<()> {
    match args.join.settings.settings(screen, adapt)? {
        Some(config) => {
            let dead = Some(args.target.as_str());
            confirm_and_run("replacement", config, dead, &args.join.confirm(), screen).await
        }
        None => Ok(()),
    }
}

/// Previews the change, asks, and runs the node. `order` names the change in the output, and `dead`
/// the member to replace.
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
    // The node must join the cluster of its seeds, and never found one.
    config.bootstrap = false;
    config.expect = 0;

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
    let replaced = members
        .iter()
        .find(|member| config.replace.as_ref() == Some(&member.node));

    let request = PreviewChangeRequest {
        joining: vec![planned(&config, replaced)],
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
        free_space: SpaceCheck::warning(&connect).with_new_node(config.disk_free_bytes()),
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

/// Plans the new node, with the zone and weight that it would have.
fn planned(config: &NodeConfig, dead: Option<&Member>) -> PlannedNode {
    let mut place = ring::Member::new(ring::NodeId(0))
        .with_zone(config.zone.as_str())
        .with_weight(config.weight);
    if let Some(dead) = dead {
        let weight = NonZeroU32::new(dead.weight).unwrap_or(config.weight);
        place = config.in_place_of(place.with_zone(dead.zone.as_str()).with_weight(weight));
        note(&format!(
            "member to replace: {} ({}) at {}; the new node has zone {} and weight {}",
            dead.name, dead.node, dead.address, place.zone, place.weight
        ));
    }

    PlannedNode {
        node: String::new(),
        weight: Some(place.weight.get()),
        zone: Some(place.zone.to_string()),
        replaces: config
            .replace
            .clone()
            .filter(|_| config.replaces_by_id())
            .unwrap_or_default(),
    }
}

/// Completes and checks the settings of a node. Returns warnings about those without effect.
fn adapt(loaded: &mut Loaded<NodeConfig>) -> Result<Vec<String>> {
    NodeConfig::derive_defaults(loaded).map_err(|error| Error::Usage(error.to_string()))?;
    refuse_open_ports(&loaded.settings.security(), Role::Node)?;
    Ok(NodeConfig::ineffective(loaded))
}

fn check_gateway(loaded: &mut Loaded<GatewayConfig>) -> Result<Vec<String>> {
    refuse_open_ports(&loaded.settings.security(), Role::Gateway)?;
    Ok(Vec::new())
}

/// Fails if a port that other machines can reach has no TLS, unless the settings allow that. The
/// start checks this too, but `--print-config` must not pass what the start would refuse.
fn refuse_open_ports(security: &SecuritySettings, role: Role) -> Result<()> {
    let checked = security.refuse_open_ports(role);
    checked.map_err(|(key, reason)| Error::Usage(format!("`{key}` {reason}")))
}

async fn run(config: NodeConfig) -> Result<()> {
    let filter = with_audit(&config.log, config.security().has_tls());
    let log = Log::start(&filter, config.log_json)?;

    // The first message comes when the store is open and all ports listen.
    let started = Once::new();
    let say = |line: &str| {
        print_line(line);
        started.call_once(systemd::notify_ready);
    };
    let ended = dynamokv::serve_with_names(config, say, |names| log.set_names(names)).await;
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
        } => "stop the process that uses the directory, or use another one with --data-dir",
        dynamokv::Error::Storage(_) | dynamokv::Error::DataDir { .. } if systemd::is_manager() => {
            "check the disk, and that the data directory exists, belongs to the user of the \
             service, and lies outside /home, /usr and /etc"
        }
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
