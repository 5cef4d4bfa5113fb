//! Shows and changes the settings of keyspaces.

use std::time::{Duration, Instant};

use dynamokv::gossip::{ClusterSettings, KEY_SETTINGS, KeyspaceSettings};
use dynamokv_rpc::pb::{
    ChangeSettingsRequest, Member, SettingChange, SettingsRequest, SettingsResponse,
};

use super::watch::POLL;
use super::{drop_keyspace, printed};
use crate::args::{KeyspaceArgs, KeyspaceCommand};
use crate::error::{Error, Result};
use crate::node::{Admin, Client};
use crate::output::Screen;
use crate::view::Keyspaces;

pub(super) async fn keyspace(command: &KeyspaceCommand, screen: &Screen) -> Result<()> {
    let (connect, name) = match command {
        KeyspaceCommand::Create(args) | KeyspaceCommand::Set(args) => {
            (&args.connect, Some(&args.name))
        }
        KeyspaceCommand::Drop(args) => return drop_keyspace::drop_keyspace(args, screen).await,
        KeyspaceCommand::Show(args) => (&args.connect, Some(&args.name)),
        KeyspaceCommand::List(connect) => (connect, None),
    };
    let admin = connect.admin().await?;
    // Fetch the members first: their failure must not look like a failure of the change.
    let members = admin.members().await?;
    let mut answer = match command {
        KeyspaceCommand::Create(args) => change(&admin, args, true).await?,
        KeyspaceCommand::Set(args) => change(&admin, args, false).await?,
        _ => settings(&admin).await?,
    };
    if let Some(name) = name {
        let name = KeyspaceSettings::name_of(name);
        answer.settings.retain(|setting| setting.name == name);
    }
    let shown = Keyspaces::new(answer, &members);
    match name {
        Some(name) if shown.is_empty() => Err(Error::NotFound(format!(
            "keyspace {name:?} has no settings of its own"
        ))),
        _ => printed(screen.show(&shown)),
    }
}

async fn change(admin: &Admin, args: &KeyspaceArgs, is_new: bool) -> Result<SettingsResponse> {
    let name = KeyspaceSettings::name_of(&args.name);
    // The node refuses to change a keyspace that is being dropped, and says why.
    let known = settings_of(&settings(admin).await?, &name).filter(|known| known.dropped.is_none());
    if args.kind.is_some()
        && known.is_some_and(|known| known.linearizable != args.settings().linearizable)
    {
        let message = format!("--kind: keyspace {:?} has another kind", args.name);
        return Err(Error::Refused(message).with_hint(NEW_NAME));
    }
    if is_new && known.is_some() {
        let message = format!("keyspace {:?} has settings already", args.name);
        return Err(Error::Refused(message).with_hint("change them with `dynamokv keyspace set`"));
    }
    let request = ChangeSettingsRequest {
        changes: vec![SettingChange {
            name: name.clone(),
            value: Some(args.settings().to_string()),
        }],
    };
    let call = async |mut client: Client, request| client.change_settings(request).await;
    let hint = "see with `dynamokv keyspace list` whether it was applied";
    let answer = admin.change(request, call, hint).await?;
    if settings_of(&answer, &name).is_some_and(|settings| settings.pending) {
        return created(admin, &args.name).await;
    }
    Ok(answer)
}

/// Waits until a pending keyspace is open on all live members.
async fn created(admin: &Admin, keyspace: &str) -> Result<SettingsResponse> {
    let began = Instant::now();
    let is_pending = |member: &Member| {
        let settings = member
            .details
            .get(KEY_SETTINGS)
            .and_then(|text| text.parse::<ClusterSettings>().ok());
        member.live
            && settings.is_some_and(|settings| {
                settings
                    .pending_keyspaces()
                    .iter()
                    .any(|name| name == keyspace)
            })
    };
    while admin.members().await?.iter().any(is_pending) {
        if began.elapsed() > CREATION_MAX {
            let message = format!("keyspace {keyspace:?} still waits for members");
            return Err(Error::Unknown(message).with_hint("`dynamokv keyspace list` names them"));
        }
        tokio::time::sleep(POLL).await;
    }
    let answer = settings(admin).await?;
    if settings_of(&answer, &KeyspaceSettings::name_of(keyspace))
        .is_some_and(|settings| settings.needs_new_keyspace())
    {
        return Ok(answer);
    }
    let message = format!(
        "keyspace {keyspace:?} was not created: it has keys, or the cluster settings were changed at the same time"
    );
    Err(Error::Refused(message).with_hint(NEW_NAME))
}

fn settings_of(answer: &SettingsResponse, name: &str) -> Option<KeyspaceSettings> {
    let known = answer.settings.iter().find(|known| known.name == name)?;
    known.value.parse().ok()
}

async fn settings(admin: &Admin) -> Result<SettingsResponse> {
    let call = async |mut client: Client, request| client.settings(request).await;
    admin.query(SettingsRequest {}, call).await
}

const CREATION_MAX: Duration = Duration::from_secs(60);
const NEW_NAME: &str = "use another name, or delete the keyspace with `dynamokv keyspace drop`";
