//! Sends admin commands that the members must confirm, and prints which members are awaited.

pub(super) mod stranded;

use std::time::Duration;

use dynamokv_rpc::pb::{ChangeSettingsRequest, SettingChange, SettingsResponse};

use crate::error::{Error, Result};
use crate::node::{Admin, Client};
use crate::output::note;
use crate::view::names_of;

/// Interval at which the node is asked which members a running admin command waits for.
const LOOK_EVERY: Duration = Duration::from_millis(300);

/// Changes settings. `hint` says how to find out whether an unconfirmed change has taken effect.
pub(super) async fn change_settings(
    admin: &Admin,
    changes: Vec<SettingChange>,
    without_other_keyspaces: bool,
    hint: &'static str,
) -> Result<SettingsResponse> {
    let (wait_ms, extended) = admin.for_admin_command();
    let request = ChangeSettingsRequest {
        changes,
        without_other_keyspaces,
        wait_ms,
    };
    let call = async |mut client: Client, request| client.change_settings(request).await;
    let answer = watched(admin, extended.change(request, call, hint)).await;
    let answer = answer.map_err(|error| match error {
        Error::Refused(_) => error.with_hint("nothing was changed; fix the cause and retry"),
        other => other,
    })?;
    tell_lacking(admin, &answer.lacking).await;
    Ok(answer)
}

/// Changes one setting. The response has no other keyspace.
pub(super) async fn change_setting(
    admin: &Admin,
    name: String,
    value: Option<String>,
    hint: &'static str,
) -> Result<SettingsResponse> {
    change_settings(admin, vec![SettingChange { name, value }], true, hint).await
}

/// Completes an admin command, and names the members that it waits for meanwhile.
pub(super) async fn watched<A>(admin: &Admin, command: impl Future<Output = A>) -> A {
    let watch = async {
        let mut told = Vec::new();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let waits_for = admin.settings(false).await.unwrap_or_default().waits_for;
            if !waits_for.iter().all(|node| told.contains(node)) {
                let awaited = names(admin, &waits_for).await;
                note(&format!("waiting for {awaited} to confirm the command"));
                told.extend(waits_for);
            }
        }
    };
    tokio::select! {
        biased;
        answer = command => answer,
        never = watch => never,
    }
}

/// Warns of the members that have not applied an admin command yet, although it is confirmed.
pub(super) async fn tell_lacking(admin: &Admin, lacking: &[String]) {
    if !lacking.is_empty() {
        let names = names(admin, lacking).await;
        note(&format!(
            "warning: not yet applied on {names}: unreachable members apply the change when they \
             reconnect"
        ));
    }
}

async fn names(admin: &Admin, nodes: &[String]) -> String {
    names_of(&admin.members().await.unwrap_or_default(), nodes)
}
