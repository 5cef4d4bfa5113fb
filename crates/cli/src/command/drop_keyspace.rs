//! `dynamokv keyspace drop` and `clear`: shows the size of the keyspace, asks, and sends the admin
//! command. Both delete all keys, but a clear keeps the keyspace and its settings.

use dynamokv::api::KeyspaceSettings;

use super::keyspace_state::{CHECK, COUNT_MAX, is_refused, requires_keyspaces, settings_of, size};
use super::{admin_command, late_keys, printed};
use crate::args::DropKeyspaceArgs;
use crate::error::{Error, KEYSPACE_NAMES, Result};
use crate::node::Admin;
use crate::output::{Screen, ask, note};
use crate::view::{Deletion, DroppedKeyspace};

pub(super) async fn drop_keyspace(
    args: &DropKeyspaceArgs,
    keeps_settings: bool,
    screen: &Screen,
) -> Result<()> {
    let admin = args.connect.admin().await?;
    let size = size(&admin, &args.name, COUNT_MAX).await?;
    warn_if_full(&admin).await;

    let known = admin.settings(true).await?;
    if late_keys::of(&known, &args.name).is_some_and(|late| late.keys != Some(0)) {
        note("warning: its late keys are deleted too; `dynamokv export --late-keys` saves them");
    }
    if size.keys == 0 && !size.estimated && settings_of(&known, &args.name).is_none() {
        let missing = format!("keyspace {:?} was not created, and has no keys", args.name);
        if keeps_settings && is_refused(&known, &args.name) {
            return Err(Error::NotFound(missing).with_hint(KEYSPACE_NAMES));
        }
        note(&format!("warning: {missing}"));
    }
    let is_linearizable = settings_of(&known, &args.name).is_some_and(|it| it.linearizable);
    if is_linearizable && !keeps_settings && !requires_keyspaces(&known) {
        note(
            "warning: later writes to this name are only eventually consistent; `dynamokv keyspace \
             clear` keeps the keyspace linearizable",
        );
    }

    let mut dropped = DroppedKeyspace::new(&args.name, &size);
    if keeps_settings {
        dropped.deletion = Deletion::Clear;
    }
    if args.confirm.dry_run {
        return printed(screen.show(&dropped));
    }
    if !args.confirm.yes {
        let what = if keeps_settings { "its keys" } else { "it" };
        ask(&format!("{}: delete {what}?", dropped.subject()), screen).await?;
    }

    let value = if keeps_settings {
        "clear"
    } else {
        KeyspaceSettings::DROP
    };
    let name = KeyspaceSettings::name_of(&args.name);
    let hint = if keeps_settings {
        "check with `dynamokv keyspace show` whether it was applied"
    } else {
        CHECK
    };
    let answer = admin_command::change_setting(&admin, name, Some(value.to_owned()), hint).await?;
    if !answer.lacking.is_empty() {
        note(
            "warning: those members can still accept writes with a smaller quorum than that of \
             the keyspace, and discard them when they reconnect",
        );
    }

    dropped.ordered = true;
    dropped.finished = true;
    printed(screen.show(&dropped))
}

/// Warns if the node that has estimated the size refuses writes, and so may lack many keys.
async fn warn_if_full(admin: &Admin) {
    // This is only advice, so its failure must not prevent the command.
    let Ok(status) = admin.status().await else {
        return;
    };

    let mut kinds = status.problems.iter().map(|problem| problem.kind.as_str());
    if kinds.any(|kind| matches!(kind, "disk-full" | "memory-full")) {
        note(&format!(
            "warning: the keyspace may be much larger than shown, since the size comes from {}, \
             which is full; compare with another --node",
            status.name
        ));
    }
}
