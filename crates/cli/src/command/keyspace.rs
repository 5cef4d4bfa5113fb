//! The `dynamokv keyspace` commands, which create, update, show and list keyspaces. Drops and
//! clears are in `drop_keyspace`.
//!
//! The settings of a keyspace are one cluster setting. A new keyspace can be *pending* until the
//! members have confirmed it, and is *open* after that.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use dynamokv::api::{KeyspaceSettings, ZoneQuorum};
use dynamokv::storage::Keyspace;
use dynamokv_rpc::pb::{Member, SettingChange, SettingsResponse};

use super::admin_command;
use super::keyspace_state::{
    CHECK, COUNT_MAX, count_within, is_refused, settings_of, size, value_of,
};
use super::transfers::POLL;
use super::{drop_keyspace, late_keys, printed};
use crate::args::{
    KeyspaceArgs, KeyspaceCommand, KeyspaceKind, ListKeyspacesArgs, ShowKeyspaceArgs,
    UpdateKeyspaceArgs,
};
use crate::error::{Error, Result};
use crate::node::{Admin, Connect};
use crate::output::{Format, Screen, note};
use crate::view::{Keyspaces, names_of};

pub(super) async fn keyspace(command: &KeyspaceCommand, screen: &Screen) -> Result<()> {
    let shown = match command {
        KeyspaceCommand::Create(args) => {
            change(args, format!("create {}", args.settings()), screen).await
        }
        KeyspaceCommand::Update(args) => update(args, screen).await,
        KeyspaceCommand::Drop(args) => {
            return drop_keyspace::drop_keyspace(args, false, screen).await;
        }
        KeyspaceCommand::Clear(args) => {
            return drop_keyspace::drop_keyspace(args, true, screen).await;
        }
        KeyspaceCommand::Discard(args) => return late_keys::discard(args, screen).await,
        KeyspaceCommand::Show(args) => show(args).await,
        KeyspaceCommand::List(args) => list(args, screen).await,
    };
    printed(screen.show(&shown?))
}

async fn list(args: &ListKeyspacesArgs, screen: &Screen) -> Result<Keyspaces> {
    let admin = args.connect.admin().await?;
    let known = admin.settings(true).await?;
    late_keys::warn(&known);

    let mut shown = Keyspaces::new(known, &admin.members().await?);
    if args.all {
        shown.add_sizes(admin.count_keyspaces().await?, false);
    } else if screen.format == Format::Table {
        // Programs get a list that does not depend on the time.
        match count_within(&admin, COUNT_MAX).await {
            Some(sizes) => shown.add_sizes(sizes, false),
            None => {
                screen.remark("sizes are left out, since counting takes long; --all waits for them")
            }
        }
    }
    Ok(shown)
}

async fn show(args: &ShowKeyspaceArgs) -> Result<Keyspaces> {
    let admin = args.connect.admin().await?;
    let name = &args.name;
    let known = only(admin.settings(true).await?, name);
    late_keys::warn(&known);

    // Only its keys show that a keyspace exists if it was not created, so their count is awaited.
    let count_max = match settings_of(&known, name) {
        Some(_) => COUNT_MAX,
        None => args.connect.timeout(),
    };
    let size = size(&admin, name, count_max).await?;

    let mut shown = Keyspaces::new(known, &admin.members().await?);
    let sizes = (size.keys > 0).then(|| (name.clone(), (size.keys, size.bytes)));
    shown.add_sizes(sizes.into_iter().collect(), size.estimated);
    if shown.is_empty() {
        let scope = if size.estimated {
            " in this node's sample"
        } else {
            ""
        };
        let message = format!("keyspace {name:?} was not created, and has no keys{scope}");
        return Err(Error::NotFound(message).with_hint("`dynamokv keyspace list --all` lists all"));
    }
    Ok(shown)
}

async fn update(args: &UpdateKeyspaceArgs, screen: &Screen) -> Result<Keyspaces> {
    let changes = args.changes()?;
    if changes.is_empty() {
        return Err(Error::Usage(
            "name a setting to change, such as --ttl 1h or --unset ttl".to_owned(),
        ));
    }
    change(
        &args.keyspace,
        format!("update {}", changes.join(" ")),
        screen,
    )
    .await
}

/// Sends the command that creates or updates the keyspace.
async fn change(args: &KeyspaceArgs, command: String, screen: &Screen) -> Result<Keyspaces> {
    Keyspace::new(&args.name).map_err(|error| Error::Usage(error.to_string()))?;
    if args.kind == Some(KeyspaceKind::Siblings) && args.settings().last_writer {
        return Err(Error::Usage(
            "give --kind siblings or --last-writer, not both".to_owned(),
        ));
    }
    let admin = args.connect.admin().await?;

    // Fetch the members first: their failure must not look like a failure of the change.
    let members = admin.members().await?;
    let known = admin.settings(true).await?;
    let changes = vec![SettingChange {
        name: KeyspaceSettings::name_of(&args.name),
        value: Some(command),
    }];
    admin_command::stranded::confirm(&admin, &changes, args.yes, screen).await?;

    let began = Instant::now();
    let answer = admin_command::change_settings(&admin, changes, true, CHECK).await?;
    let mut answer = only(answer, &args.name);

    let mut shown = answer.settings.iter();
    let replaced = shown.find_map(|setting| setting.replaced.as_ref()?.parse().ok());
    let before = replaced.or(created_with(&known, &args.name));
    let after = settings_of(&answer, &args.name).unwrap_or_default();

    if after.ttl_s.is_some() && after.crdt_ttl_s.is_some() {
        note(
            "warning: with --ttl, members and fields also expire one by one, and \
             additions to counters are refused; --crdt-ttl alone lets whole keys expire",
        );
    }

    if before.is_some_and(|before| before.crdt_ttl_s != after.crdt_ttl_s) && args.crdt_ttl.is_some()
    {
        note("existing counters, sets and maps get this TTL with their next write, or by `expire`");
    }

    if let Some(reason) = futile_quorums(&args.settings(), &known, &members) {
        note(&format!("warning: {reason}"));
    }

    // A member that is merely slow can be skipped too, which needs no warning.
    let unreached = names_of(&members, &answer.lacking);
    if after.pending {
        answer = created(&admin, &args.name, args.connect.timeout(), began).await?;
    }
    let may_have_keys = !is_refused(&known, &args.name);
    if before.is_none() && may_have_keys && after.needs_new_keyspace() && !unreached.is_empty() {
        if late_keys::of(&answer, &args.name).is_some() {
            note(&format!(
                "warning: if this keyspace already has keys on {unreached}, `dynamokv status` \
                 will report them as late keys, unless a drop or clear has deleted them"
            ));
        } else if !answer.lacking.is_empty() {
            note("warning: keys of this keyspace that exist only on those members are discarded");
        }
    }
    Ok(Keyspaces::new(answer, &members))
}

/// Returns why the quorums by name that a command sets gain nothing with the present zones.
fn futile_quorums(
    settings: &KeyspaceSettings,
    known: &SettingsResponse,
    members: &[Member],
) -> Option<String> {
    let name = settings.read_zones().or(settings.write_zones())?;
    let serving = members
        .iter()
        .filter(|member| member.in_ring || member.in_next_ring);
    let zones = BTreeSet::from_iter(serving.map(|member| &member.zone)).len();
    if zones <= 1 {
        return Some(format!(
            "all members are in one zone, so `{name}` is a majority of all replicas; \
             `dynamokv set-place` gives a member the zone of its site"
        ));
    }

    let replicas: usize = value_of(known, "replicas")?.parse().ok()?;
    (name == ZoneQuorum::Local && replicas < 2 * zones).then(|| {
        format!(
            "`local` waits for another zone where a zone has fewer than two replicas of a key; \
             {zones} zones need {} replicas, and the cluster keeps {replicas}",
            2 * zones
        )
    })
}

/// Returns the settings of a keyspace that is created, and is not being dropped.
fn created_with(known: &SettingsResponse, keyspace: &str) -> Option<KeyspaceSettings> {
    settings_of(known, keyspace).filter(|settings| settings.dropped.is_none())
}

/// Creates a linearizable keyspace unless it exists, and waits until it is open.
pub(super) async fn create_linearizable(connect: &Connect, keyspace: &str) -> Result<()> {
    let admin = connect.admin().await?;
    let mut settings = KeyspaceSettings::default();
    settings.linearizable = true;

    let name = KeyspaceSettings::name_of(keyspace);
    let began = Instant::now();
    admin_command::change_setting(&admin, name, Some(settings.to_string()), CHECK).await?;
    created(&admin, keyspace, connect.timeout(), began).await?;
    Ok(())
}

/// Waits until a pending keyspace is open. Its creation was sent at `began`.
async fn created(
    admin: &Admin,
    keyspace: &str,
    timeout: Duration,
    began: Instant,
) -> Result<SettingsResponse> {
    let mut told = String::new();

    loop {
        let answer = only(admin.settings(true).await?, keyspace);
        if !settings_of(&answer, keyspace).is_some_and(|settings| settings.pending) {
            let now = settings_of(&answer, keyspace);
            if now.is_some_and(|now| now.needs_new_keyspace() || now.last_writer) {
                return Ok(answer);
            }
            let message = format!(
                "keyspace {keyspace:?} was not created: it has keys, or was dropped meanwhile"
            );
            return Err(Error::Refused(message).with_hint(NEW_NAME));
        }

        let members = admin.members().await?;
        let down = members
            .iter()
            .filter(|member| !member.live)
            .map(|member| member.node.clone());
        let down: Vec<String> = down
            .filter(|node| {
                answer
                    .settings
                    .iter()
                    .any(|setting| setting.unaware.contains(node))
            })
            .collect();
        let names = names_of(&members, &down);
        if !down.is_empty() && std::mem::replace(&mut told, names.clone()) != names {
            note(&format!("waiting for {names} to confirm the new keyspace"));
        }

        // The wait is longer while all members that are awaited are up.
        if began.elapsed()
            > if down.is_empty() {
                timeout + CREATION_MAX
            } else {
                timeout
            }
        {
            let message = format!("keyspace {keyspace:?} is still waiting for members");
            return Err(Error::Unknown(message).with_hint("`dynamokv keyspace list` names them"));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Keeps the settings of one keyspace, and that of its late keys.
fn only(mut answer: SettingsResponse, keyspace: &str) -> SettingsResponse {
    let names = [
        KeyspaceSettings::name_of(keyspace),
        late_keys::name_of(keyspace),
    ];
    answer.settings.retain(|setting| {
        names.contains(&setting.name)
            || KeyspaceSettings::keyspace_of_part(&setting.name) == Some(keyspace)
    });
    answer
}

/// Time that a creation gets beyond the timeout, if it waits for no member that is down.
const CREATION_MAX: Duration = Duration::from_secs(60);
const NEW_NAME: &str = "use another name, or delete the keyspace with `dynamokv keyspace drop`";
