//! Reports and discards *late keys*: keys that were set aside, because they come from members that
//! were down when their keyspace was created.

use dynamokv::api::KeyspaceSettings;
use dynamokv_rpc::pb::{ClusterSetting, KeyspaceSizeResponse, SettingsResponse};

use super::{admin_command, printed};
use crate::args::DropKeyspaceArgs;
use crate::error::{Error, Result};
use crate::output::{Screen, ask, note};
use crate::view::{Deletion, DroppedKeyspace, names_of};

const PREFIX: &str = "late-keys/";

/// Returns the name under which a node shows and reads the late keys of a keyspace.
pub(super) fn name_of(keyspace: &str) -> String {
    format!("{PREFIX}{keyspace}")
}

/// Returns the entry in the settings that describes the late keys of a keyspace; `None` if it keeps
/// none.
pub(super) fn of<'a>(answer: &'a SettingsResponse, keyspace: &str) -> Option<&'a ClusterSetting> {
    let name = name_of(keyspace);
    answer.settings.iter().find(|setting| setting.name == name)
}

/// Warns of each keyspace in the answer that has late keys.
pub(super) fn warn(answer: &SettingsResponse) {
    for setting in answer.settings.iter().filter(|setting| setting.keys() > 0) {
        if let Some(keyspace) = setting.name.strip_prefix(PREFIX) {
            note(&format!(
                "warning: keyspace {keyspace:?} has late keys, which clients do not see; `dynamokv export --late-keys` saves them"
            ));
        }
    }
}

pub(super) async fn discard(args: &DropKeyspaceArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin().await?;
    let known = admin.settings(true).await?;
    let Some(late) = of(&known, &args.name) else {
        let message = format!("keyspace {:?} keeps no late keys", args.name);
        return Err(Error::Refused(message)
            .with_hint("`dynamokv status` lists the keyspaces that have late keys"));
    };

    if late.keys.is_none() {
        note("warning: the late keys are not counted yet");
    }
    let members = admin.members().await?;
    let down = members.iter().filter(|member| !member.live);
    let down: Vec<String> = down.map(|member| member.node.clone()).collect();
    if !down.is_empty() {
        let names = names_of(&members, &down);
        note(&format!(
            "warning: late keys that are only on {names} are not counted, and are discarded too"
        ));
    }

    let size = KeyspaceSizeResponse {
        keys: late.keys(),
        bytes: late.bytes(),
        estimated: true,
        ..KeyspaceSizeResponse::default()
    };
    let mut discarded = DroppedKeyspace::new(&args.name, &size);
    discarded.deletion = Deletion::Discard;
    if args.confirm.wait {
        note("warning: --wait has no effect; the nodes delete late keys in the background");
    }
    if args.confirm.dry_run {
        return printed(screen.show(&discarded));
    }
    if !args.confirm.yes {
        ask(&format!("{}: delete those?", discarded.subject()), screen).await?;
    }

    let name = KeyspaceSettings::name_of(&args.name);
    let hint = "check with `dynamokv settings` whether it was applied";
    admin_command::change_setting(&admin, name, Some("discard".to_owned()), hint).await?;

    discarded.ordered = true;
    discarded.finished = true;
    printed(screen.show(&discarded))
}
