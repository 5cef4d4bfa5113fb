//! The `dynamokv certs` commands. This file has those that call the cluster: `show`, `deny` and
//! `allow`. The submodules work on the directory of the certificate authority.
//!
//! To *deny* a certificate is to revoke it, by a cluster setting with its serial number.

mod access;
mod directory;
mod issue;

use std::path::Path;

use dynamokv_api::command;
use dynamokv_security::serial_number;
use serde::Serialize;

use super::keyspace_state::value_of;
use super::token::{days, warn_without_tls};
use super::{admin_command, printed};
use crate::args::{CertsCommand, SerialArgs};
use crate::error::{Error, Result};
use crate::node::{Admin, Connect, query_each};
use crate::output::{Ink, Screen, Tone, View, lines, note};

pub(super) async fn certs(command: &CertsCommand, screen: &Screen) -> Result<()> {
    let issued = match command {
        CertsCommand::Create(args) => issue::create(args),
        CertsCommand::Node(args) => issue::node(args),
        CertsCommand::Client(args) => issue::client(args),
        CertsCommand::Renew(args) => issue::renew(args),
        CertsCommand::List(args) => return printed(screen.show(&directory::list(&args.path)?)),
        CertsCommand::Show(connect) => return show(connect, screen).await,
        CertsCommand::Deny(args) => return deny(args, true, screen).await,
        CertsCommand::Allow(args) => return deny(args, false, screen).await,
    }?;
    printed(screen.show(&issued))
}

async fn deny(args: &SerialArgs, denied: bool, screen: &Screen) -> Result<()> {
    let serial = serial_number(&args.serial).map_err(|error| Error::Usage(error.to_string()))?;
    let name = setting_of(&serial);
    let value = denied.then(|| "denied".to_owned());
    let hint = "`dynamokv settings` lists the denied certificates; it is safe to retry";
    let admin = args.connect.admin().await?;
    admin_command::change_setting(&admin, name, value, hint).await?;
    if denied {
        warn_without_tls(&admin, "the denial").await;
        warn_of_previous(&admin, &args.directory.path, &serial).await;
    }

    // The number is padded to whole bytes, as `certs list` prints it.
    let serial = format!(
        "{serial:0>digits$}",
        digits = serial.len().next_multiple_of(2)
    )
    .to_uppercase();
    printed(screen.show(&Denial { serial, denied }))
}

fn setting_of(serial: &str) -> String {
    format!("certificate/{serial}")
}

/// Warns if the holder of a denied certificate still has an earlier one. The directory is often on
/// another machine, and then there is nothing to check.
async fn warn_of_previous(admin: &Admin, directory: &Path, denied: &str) {
    let (Ok(listed), Ok(settings)) = (directory::list(directory), admin.settings(true).await)
    else {
        return;
    };

    for serial in listed.previous_of(denied) {
        if value_of(&settings, &setting_of(&serial)) != Some("denied") {
            note(&format!(
                "warning: this is the renewed certificate, and an earlier one is still valid; \
                 revoke that with `{}`",
                command!("dynamokv certs deny {}", serial)
            ));
        }
    }
}

/// A certificate that was denied, or allowed again.
#[derive(Debug, Serialize)]
struct Denial {
    serial: String,
    denied: bool,
}

impl View for Denial {
    fn human(&self, _: Ink) -> String {
        let state = if self.denied { "denied" } else { "allowed" };
        format!("certificate {} is {state}\n", self.serial)
    }
}

/// Shows the certificates that the nodes use.
async fn show(connect: &Connect, screen: &Screen) -> Result<()> {
    let members = connect.admin().await?.members().await?;
    let asked = query_each(connect, &members, async |admin| admin.status().await).await;
    let nodes = asked.into_iter().map(|(member, status)| {
        let (certificate, error) = match status {
            Ok(status) => (status.certificate, None),
            Err(error) => (None, Some(error)),
        };
        InUse {
            node: member.node,
            name: member.name,
            expires_in_s: certificate.as_ref().map(|of| of.expires_in_s),
            identity: certificate.map(|of| of.identity),
            error,
        }
    });
    printed(screen.show(&AllInUse {
        nodes: nodes.collect(),
    }))
}

fn failed(error: dynamokv_security::Error) -> Error {
    Error::Failed(error.to_string())
        .with_hint("correct the directory with --dir, or its permissions")
}

/// The certificates that the nodes use.
#[derive(Debug, Serialize)]
struct AllInUse {
    nodes: Vec<InUse>,
}

#[derive(Debug, Serialize)]
struct InUse {
    node: String,
    name: String,
    /// The name and roles that the certificate states; missing without TLS.
    identity: Option<String>,
    expires_in_s: Option<u64>,
    /// Why the node did not answer.
    error: Option<String>,
}

impl View for AllInUse {
    fn human(&self, ink: Ink) -> String {
        let mut table = ink.table(&["NODE", "CERTIFICATE", "EXPIRES IN"]);
        for node in &self.nodes {
            let (identity, tone) = match (&node.identity, &node.error) {
                (_, Some(error)) => (error.as_str(), Tone::Bad),
                (Some(identity), _) => (identity.as_str(), Tone::Plain),
                (None, None) => ("no TLS", Tone::Warn),
            };
            let left = node.expires_in_s.map_or_else(|| "-".to_owned(), days);
            let soon = node.expires_in_s.is_some_and(|left| left < WARN_BEFORE_S);
            table.add_row([
                ink.cell(Tone::Plain, &node.name),
                ink.cell(tone, identity),
                ink.cell(if soon { Tone::Warn } else { Tone::Plain }, left),
            ]);
        }
        lines(table)
    }
}

/// A certificate that expires within this time is highlighted.
const WARN_BEFORE_S: u64 = 30 * 24 * 3_600;
