//! Creates a certificate authority and certificates.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use dynamokv_security::{
    Authority, CertificateInfo, Grant, Identity, Issued, Lifetime, Role, serial_number,
};
use serde::Serialize;

use super::token::days;
use super::{order, printed};
use crate::args::{CertsCommand, ClientCertArgs, CreateArgs, NodeCertsArgs, SerialArgs};
use crate::error::{Error, Result};
use crate::node::{Connect, query_each};
use crate::output::{Ink, Screen, Tone, View, lines, note};

pub(super) async fn certs(command: &CertsCommand, screen: &Screen) -> Result<()> {
    let issued = match command {
        CertsCommand::Create(args) => create(args),
        CertsCommand::Node(args) => node(args),
        CertsCommand::Client(args) => client(args),
        CertsCommand::List(folder) => return printed(screen.show(&list(&folder.path)?)),
        CertsCommand::Show(connect) => return show(connect, screen).await,
        CertsCommand::Deny(args) => return deny(args, true, screen).await,
        CertsCommand::Allow(args) => return deny(args, false, screen).await,
    }?;
    printed(screen.show(&issued))
}

async fn deny(args: &SerialArgs, denied: bool, screen: &Screen) -> Result<()> {
    let serial = serial_number(&args.serial).map_err(|error| Error::Usage(error.to_string()))?;
    let name = format!("certificate/{serial}");
    let value = denied.then(|| "denied".to_owned());
    let hint = "`dynamokv settings` lists the denied certificates; it is safe to retry";
    let admin = args.connect.admin().await?;
    order::require_catalog(&admin).await?;
    order::change_setting(&admin, name, value, hint).await?;
    // Whole bytes, as `certs list` prints them.
    let serial = format!(
        "{serial:0>digits$}",
        digits = serial.len().next_multiple_of(2)
    )
    .to_uppercase();
    printed(screen.show(&Denial { serial, denied }))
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

fn create(args: &CreateArgs) -> Result<Certificates> {
    let folder = &args.folder.path;
    let authority = Authority::create(folder, valid_for(args.expires)).map_err(failed)?;
    let grants = [Role::Write, Role::Operate].map(|role| Grant::new(role, None, b""));
    let grants: Result<Vec<_>, _> = grants.into_iter().collect();
    let admin = Identity::new("admin", grants.map_err(failed)?).map_err(failed)?;
    let expires = args.expires.min(ADMIN_VALID_FOR);
    let issued = authority.issue(&admin, &[], valid_for(expires));
    Ok(Certificates {
        authority: Some(folder.join("ca.crt")),
        issued: vec![entry(&admin, issued.map_err(failed)?)?],
    })
}

fn node(args: &NodeCertsArgs) -> Result<Certificates> {
    let authority = Authority::open(&args.folder.path).map_err(no_authority)?;
    let mut nodes = Vec::new();
    for name in &args.names {
        let grant = Grant::new(Role::Node, None, b"").map_err(failed)?;
        let node = Identity::new(name, vec![grant]).map_err(wrong)?;
        let old = replaced(&args.folder.path, &node)?;
        nodes.push((node, old));
    }

    let mut issued = Vec::new();
    for (node, old) in nodes {
        let mut hosts = vec![node.name().to_owned()];
        hosts.extend(LOCAL.map(str::to_owned));
        hosts.extend(args.hosts.iter().cloned());
        let files = authority.issue(&node, &hosts, valid_for(args.expires));
        issued.push(entry(&node, files.map_err(failed)?)?);
        if let Some(old) = old {
            describe_renewal(node.name(), &old, &hosts);
        }
    }
    Ok(Certificates {
        authority: None,
        issued,
    })
}

fn client(args: &ClientCertArgs) -> Result<Certificates> {
    let client = Identity::new(&args.name, args.roles.grants()?).map_err(wrong)?;
    let authority = Authority::open(&args.folder.path).map_err(no_authority)?;
    // A gateway is a server too.
    let mut hosts = args.hosts.clone();
    if client.has(Role::Gateway) {
        hosts.extend(LOCAL.map(str::to_owned));
    } else if !hosts.is_empty() {
        return Err(Error::Usage(
            "--host: only a certificate with the role `gateway` has hosts".to_owned(),
        ));
    }

    let old = replaced(&args.folder.path, &client)?;
    let files = authority.issue(&client, &hosts, valid_for(args.expires));
    let issued = vec![entry(&client, files.map_err(failed)?)?];
    if let Some(old) = old {
        describe_renewal(client.name(), &old, &hosts);
    }
    Ok(Certificates {
        authority: None,
        issued,
    })
}

/// Returns the certificate that a new one renews. Refuses to replace that of another kind of party.
fn replaced(folder: &Path, new: &Identity) -> Result<Option<CertificateInfo>> {
    let kind = |identity: &Identity| match identity {
        _ if identity.has(Role::Node) => "node",
        _ if identity.has(Role::Gateway) => "gateway",
        _ => "client",
    };
    let path = folder.join(format!("{}.crt", new.name()));
    let old = CertificateInfo::read(&path).ok();
    match old.as_ref().and_then(|old| old.identity.as_ref()).map(kind) {
        Some(old) if old != kind(new) => {
            let message = format!("{} is the certificate of a {old}", path.display());
            Err(Error::Failed(message).with_hint("choose another name, or delete that file"))
        }
        _ => Ok(old),
    }
}

/// Tells what is lost with the old file: its serial number, and its hosts.
fn describe_renewal(name: &str, old: &CertificateInfo, hosts: &[String]) {
    note(&format!(
        "to revoke the previous certificate of {name}, run `dynamokv certs deny {}`",
        old.serial
    ));
    if !hosts.is_empty() {
        note(&format!(
            "warning: earlier --host names are not carried over; {name} now has {}",
            hosts.join(", ")
        ));
    }
}

fn list(folder: &Path) -> Result<Listed> {
    let unreadable = || Error::io(folder.display());
    let mut certificates = Vec::new();
    for file in std::fs::read_dir(folder).map_err(unreadable())? {
        let path = file.map_err(unreadable())?.path();
        if path.extension().is_some_and(|ending| ending == "crt") {
            let info = CertificateInfo::read(&path).map_err(failed)?;
            let left = info.not_after.duration_since(SystemTime::now());
            certificates.push(InFolder {
                certificate: path,
                identity: info.identity.map(|identity| identity.to_string()),
                serial: info.serial,
                expires_in_s: left.unwrap_or_default().as_secs(),
            });
        }
    }
    certificates.sort_by(|one, other| one.certificate.cmp(&other.certificate));
    Ok(Listed { certificates })
}

fn valid_for(time: Duration) -> Lifetime {
    Lifetime {
        now: SystemTime::now(),
        valid_for: time,
    }
}

fn entry(identity: &Identity, files: Issued) -> Result<Certificate> {
    let info = CertificateInfo::read(&files.certificate).map_err(failed)?;
    Ok(Certificate {
        name: identity.name().to_owned(),
        roles: identity.grants().iter().map(ToString::to_string).collect(),
        certificate: files.certificate,
        key: files.key,
        serial: info.serial,
    })
}

fn failed(error: dynamokv_security::Error) -> Error {
    Error::Failed(error.to_string()).with_hint("correct the folder with --dir, or its permissions")
}

fn wrong(error: dynamokv_security::Error) -> Error {
    Error::Usage(error.to_string())
}

fn no_authority(error: dynamokv_security::Error) -> Error {
    Error::Failed(error.to_string()).with_hint(
        "create a certificate authority (CA) with `dynamokv certs create`, or name its folder \
         with --dir",
    )
}

/// New certificates.
#[derive(Debug, Serialize)]
struct Certificates {
    /// The certificate of a new authority.
    authority: Option<PathBuf>,
    issued: Vec<Certificate>,
}

#[derive(Debug, Serialize)]
struct Certificate {
    name: String,
    roles: Vec<String>,
    certificate: PathBuf,
    key: PathBuf,
    serial: String,
}

impl View for Certificates {
    fn human(&self, _: Ink) -> String {
        let mut text = String::new();
        if let Some(authority) = &self.authority {
            text += &format!(
                "created the certificate authority {}\n",
                authority.display()
            );
        }
        for issued in &self.issued {
            let path = issued.certificate.display();
            let roles = issued.roles.join(", ");
            let name = &issued.name;
            let serial = &issued.serial;
            text += &format!("created {path} for {name}: {roles}\n  serial={serial}\n");
        }
        text
    }
}

/// The certificates in a folder.
#[derive(Debug, Serialize)]
struct Listed {
    certificates: Vec<InFolder>,
}

#[derive(Debug, Serialize)]
struct InFolder {
    certificate: PathBuf,
    /// The name and roles that it states.
    identity: Option<String>,
    serial: String,
    expires_in_s: u64,
}

impl View for Listed {
    fn human(&self, ink: Ink) -> String {
        let mut table = ink.table(&["FILE", "CERTIFICATE", "SERIAL", "EXPIRES IN"]);
        for listed in &self.certificates {
            let soon = Tone::warn_if(listed.expires_in_s < WARN_BEFORE_S);
            table.add_row([
                ink.cell(Tone::Plain, listed.certificate.display()),
                ink.cell(Tone::Plain, listed.identity.as_deref().unwrap_or("-")),
                ink.cell(Tone::Plain, &listed.serial),
                ink.cell(soon, days(listed.expires_in_s)),
            ]);
        }
        lines(table)
    }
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

const WARN_BEFORE_S: u64 = 30 * 24 * 3_600;
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const ADMIN_VALID_FOR: Duration = Duration::from_secs(365 * 24 * 3_600);
