//! The `dynamokv token` commands, which create, list and revoke access tokens.

use dynamokv_rpc::pb::{CreateTokenRequest, TokenInfo, TokensRequest, TokensResponse};
use serde::Serialize;

use super::keyspace_state::is_refused;
use super::{admin_command, printed};
use crate::args::{CreateTokenArgs, RevokeTokenArgs, TokenCommand};
use crate::error::{Error, Result};
use crate::node::{Admin, Client, Connect};
use crate::output::{Ink, Screen, Tone, View, lines, note};
use crate::view::counted;

pub(super) async fn token(command: &TokenCommand, screen: &Screen) -> Result<()> {
    match command {
        TokenCommand::Create(args) => create(args, screen).await,
        TokenCommand::List(connect) => list(connect, screen).await,
        TokenCommand::Revoke(args) => revoke(args, screen).await,
    }
}

async fn create(args: &CreateTokenArgs, screen: &Screen) -> Result<()> {
    let grants = args.roles.grants()?;
    let admin = args.connect.admin().await?;
    let (wait_ms, extended) = admin.for_admin_command();
    let request = CreateTokenRequest {
        wait_ms,
        name: args.name.clone(),
        roles: grants.iter().map(ToString::to_string).collect(),
        valid_for_s: args.expires.as_secs(),
    };
    let call = async |mut client: Client, request| client.create_token(request).await;
    let created = admin_command::watched(&admin, extended.change(request, call, CHECK)).await?;
    admin_command::tell_lacking(&admin, &created.lacking).await;
    warn_without_tls(&admin, "the access token").await;
    warn_of_missing_keyspaces(&admin, &args.roles.keyspaces).await;

    printed(screen.show(&Created {
        id: created.id,
        token: created.token,
    }))
}

async fn warn_of_missing_keyspaces(admin: &Admin, keyspaces: &[String]) {
    if !keyspaces.is_empty()
        && let Ok(settings) = admin.settings(true).await
    {
        for name in keyspaces.iter().filter(|name| is_refused(&settings, name)) {
            note(&format!("warning: keyspace {name:?} was not created"));
        }
    }
}

/// Warns if the node cannot enforce `what`. A failed check must not hide the command's result.
pub(super) async fn warn_without_tls(admin: &Admin, what: &str) {
    if admin
        .status()
        .await
        .is_ok_and(|status| status.certificate.is_none())
    {
        note(&format!(
            "warning: {} has no TLS, so {what} limits nothing, and every caller has full access; \
             set `tls-cert` on the nodes",
            admin.address
        ));
    }
}

async fn list(connect: &Connect, screen: &Screen) -> Result<()> {
    let tokens = tokens(&connect.admin().await?).await?;
    let tokens = tokens.into_iter().map(Into::into).collect();
    printed(screen.show(&Tokens { tokens }))
}

async fn revoke(args: &RevokeTokenArgs, screen: &Screen) -> Result<()> {
    let admin = args.connect.admin().await?;
    // A revocation is a change of a setting, whose response names the members that lack it.
    let revoke_in_catalog = async |id| {
        let name = format!("token/{id}");
        let value = Some("revoked".to_owned());
        admin_command::change_setting(&admin, name, value, RETRY).await
    };

    // The argument is an id if it has exactly that form, and a token has it. Otherwise it is a
    // name.
    let id = u64::from_str_radix(&args.revoked, 16)
        .ok()
        .filter(|id| format!("{id:016x}") == args.revoked);
    let by_id = async || {
        let request = id.map(|first| TokensRequest { first, limit: 1 })?;
        let found = page(&admin, request).await.ok()?.tokens.pop();
        found.filter(|token| token.id == args.revoked)
    };

    let mut named = Vec::from_iter(by_id().await);
    if named.is_empty() {
        named = tokens(&admin).await?;
        named.retain(|token| token.name == args.revoked);
        if named.iter().any(|token| !token.revoked) {
            named.retain(|token| !token.revoked);
        } else {
            // An earlier revocation may have ended with an unknown outcome, so all are repeated.
            // The first token is revoked below.
            for token in named.drain(named.len().min(1)..) {
                revoke_in_catalog(token.id).await?;
            }
        }
    }
    if named.is_empty() && id.is_some() {
        // This node may just not know the token yet, and then asks the others. It calls an id
        // invalid that none of them knows.
        match revoke_in_catalog(args.revoked.clone()).await {
            Ok(_) | Err(Error::Usage(_)) => named.extend(by_id().await),
            Err(error) => return Err(error),
        }
    }

    let token = match named.as_slice() {
        [token] => token.clone(),
        [] => {
            let message = format!("no valid access token {:?}", args.revoked);
            return Err(
                Error::NotFound(message).with_hint("`dynamokv token list` lists the access tokens")
            );
        }
        several => {
            let count = several.len();
            return Err(Error::Usage(format!(
                "{} has {count} access tokens: give the id, which `dynamokv token list` shows",
                args.revoked
            )));
        }
    };

    revoke_in_catalog(token.id.clone()).await?;

    let revoked = TokenInfo {
        revoked: true,
        ..token
    };
    printed(screen.show(&Tokens {
        tokens: vec![revoked.into()],
    }))
}

async fn tokens(admin: &Admin) -> Result<Vec<TokenInfo>> {
    let mut all = Vec::new();
    let mut next = Some(0);
    while let Some(first) = next {
        let page = page(
            admin,
            TokensRequest {
                first,
                limit: PAGE_TOKENS,
            },
        )
        .await?;
        all.extend(page.tokens);
        next = page.next;
    }
    Ok(all)
}

async fn page(admin: &Admin, request: TokensRequest) -> Result<TokensResponse> {
    let call = async |mut client: Client, request| client.tokens(request).await;
    admin.query(request, call).await
}

/// Tokens in a page. So many fit into a message even with the longest roles.
const PAGE_TOKENS: u32 = 3_000;
const RETRY: &str =
    "retry the command until it succeeds; `dynamokv token list` shows only what this node has";
const CHECK: &str = "check with `dynamokv token list` whether it was applied";

/// A new token.
#[derive(Debug, Serialize)]
struct Created {
    id: String,
    token: String,
}

impl View for Created {
    fn human(&self, _: Ink) -> String {
        format!("{}\n", self.token)
    }
}

#[derive(Debug, Serialize)]
struct Tokens {
    tokens: Vec<Token>,
}

#[derive(Debug, Serialize)]
struct Token {
    id: String,
    name: String,
    roles: Vec<String>,
    /// Seconds for which it is still valid; 0 if it has expired.
    expires_in_s: u64,
    revoked: bool,
}

impl From<TokenInfo> for Token {
    fn from(token: TokenInfo) -> Self {
        Self {
            id: token.id,
            name: token.name,
            roles: token.roles,
            expires_in_s: token.expires_in_s,
            revoked: token.revoked,
        }
    }
}

impl View for Tokens {
    fn human(&self, ink: Ink) -> String {
        let mut table = ink.table(&["TOKEN", "NAME", "ROLES", "STATE"]);
        for token in &self.tokens {
            let (state, tone) = match (token.revoked, token.expires_in_s) {
                (true, _) => ("revoked".to_owned(), Tone::Dim),
                (false, 0) => ("expired".to_owned(), Tone::Dim),
                (false, seconds) => (format!("expires in {}", days(seconds)), Tone::Plain),
            };
            table.add_row([
                ink.cell(Tone::Plain, &token.id),
                ink.cell(Tone::Plain, &token.name),
                ink.cell(Tone::Plain, token.roles.join(", ")),
                ink.cell(tone, state),
            ]);
        }
        lines(table)
    }
}

/// Describes a time in the greatest whole unit.
pub(super) fn days(seconds: u64) -> String {
    match seconds {
        172_800.. => format!("{} days", seconds / 86_400),
        7_200.. => format!("{} hours", seconds / 3_600),
        _ => counted(seconds.div_ceil(60), "minute", "minutes"),
    }
}
