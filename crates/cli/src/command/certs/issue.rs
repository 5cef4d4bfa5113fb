//! Creates a certificate authority, and issues and renews certificates.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use dynamokv_api::command;
use dynamokv_security::issue_options::IssueOptions;
use dynamokv_security::{Authority, CertificateInfo, Grant, Identity, Issued, Lifetime, Role};
use serde::Serialize;

use super::access::Access;
use super::directory::{keep_previous, path_of};
use super::failed;
use crate::args::{ClientCertArgs, CreateArgs, NodeCertsArgs, RenewArgs};
use crate::command::token::days;
use crate::error::{Error, Result};
use crate::output::{Ink, View, note};
use crate::security;

/// The hosts that every new certificate of a node or gateway has.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const ADMIN_VALID_FOR: Duration = Duration::from_secs(365 * 24 * 3_600);

pub(super) fn create(args: &CreateArgs) -> Result<Certificates> {
    let directory = &args.directory.path;
    let authority = Authority::create(directory, valid_for(args.expires)).map_err(failed)?;
    let admin = security::admin().map_err(failed)?;
    let expires = args.expires.min(ADMIN_VALID_FOR);
    let issued = authority.issue(&admin, &[], valid_for(expires));
    Ok(Certificates {
        authority: Some(directory.join("ca.crt")),
        issued: vec![entry(&admin, issued.map_err(failed)?)?],
    })
}

pub(super) fn node(args: &NodeCertsArgs) -> Result<Certificates> {
    let directory = &args.directory.path;
    let issue_options_of = |name: &String| {
        let grant = Grant::new(Role::Node, None, b"").map_err(failed)?;
        let identity = Identity::new(name, vec![grant]).map_err(wrong)?;
        let mut hosts = server_hosts(directory, name, &args.hosts);
        if !hosts.contains(name) {
            hosts.insert(0, name.clone());
        }
        Ok(IssueOptions {
            identity,
            hosts,
            valid_for: args.expires,
        })
    };
    issue(directory, args.names.iter().map(issue_options_of))
}

pub(super) fn client(args: &ClientCertArgs) -> Result<Certificates> {
    let directory = &args.directory.path;
    let identity = Identity::new(&args.name, args.roles.grants()?).map_err(wrong)?;

    let hosts = if identity.has(Role::Gateway) {
        Ok(server_hosts(directory, &args.name, &args.hosts))
    } else if args.hosts.is_empty() {
        Ok(Vec::new())
    } else {
        let reason = "--host: only a certificate with the role `gateway` has hosts";
        Err(Error::Usage(reason.to_owned()))
    };
    let issue_options = hosts.map(|hosts| IssueOptions {
        identity,
        hosts,
        valid_for: args.expires,
    });
    issue(directory, [issue_options])
}

pub(super) fn renew(args: &RenewArgs) -> Result<Certificates> {
    let directory = &args.directory.path;
    let refused = |message| {
        Error::Failed(message).with_hint("name a node or client that `dynamokv certs list` shows")
    };

    let issue_options_of = |name: &String| {
        let path = path_of(directory, name);
        let old = IssueOptions::read(&path).map_err(|error| refused(error.to_string()))?;

        // The new files get the holder's name, so they would replace another certificate.
        let holder = old.identity.name();
        if holder != name {
            return Err(refused(format!(
                "{} is a certificate of {holder}",
                path.display()
            )));
        }
        Ok(IssueOptions {
            valid_for: args.expires.unwrap_or(old.valid_for),
            ..old
        })
    };
    issue(directory, args.names.iter().map(issue_options_of))
}

/// Returns the hosts of a node or gateway: those that are given, or else those that it has.
fn server_hosts(directory: &Path, name: &str, given: &[String]) -> Vec<String> {
    match IssueOptions::read(&path_of(directory, name)) {
        Ok(old) if given.is_empty() => old.hosts,
        _ => [&LOCAL.map(str::to_owned), given].concat(),
    }
}

/// A certificate that may be issued, and what it replaces.
struct Checked {
    old: Option<IssueOptions>,
    access: Vec<Access>,
    new: IssueOptions,
}

/// Issues certificates, unless one of them is refused.
fn issue(
    directory: &Path,
    wanted: impl IntoIterator<Item = Result<IssueOptions>>,
) -> Result<Certificates> {
    let authority = Authority::open(directory).map_err(no_authority)?;
    // All are checked before the first is issued, so that a refusal changes no file.
    let mut checked = Vec::new();
    for new in wanted {
        let new = new?;
        checked.push(Checked {
            old: replaced(directory, &new.identity)?,
            access: Access::of_holder(directory, new.identity.name())?,
            new,
        });
    }

    let mut issued = Vec::new();
    for Checked { old, access, new } in checked {
        let name = new.identity.name();
        let previous = keep_previous(directory, name)?;
        let files = authority.issue(&new.identity, &new.hosts, valid_for(new.valid_for));
        let files = files.map_err(failed)?;
        access.iter().try_for_each(Access::restore)?;
        issued.push(entry(&new.identity, files)?);

        if let Some(serial) = previous {
            note(&format!(
                "{name} is renewed for {}; to revoke its previous certificate, run `{}`",
                days(new.valid_for.as_secs()),
                command!("dynamokv certs deny {}", serial)
            ));
        }
        if let Some(old) = old {
            warn_of_changes(&old, &new);
        }
        warn_if_authority_expires_first(directory, &new);
    }
    Ok(Certificates {
        authority: None,
        issued,
    })
}

/// Returns the certificate that a new one renews. Refuses to replace that of another kind of party.
fn replaced(directory: &Path, new: &Identity) -> Result<Option<IssueOptions>> {
    let kind = |identity: &Identity| match identity {
        _ if identity.has(Role::Node) => "node",
        _ if identity.has(Role::Gateway) => "gateway",
        _ => "client",
    };

    let path = path_of(directory, new.name());
    let old = IssueOptions::read(&path).ok();
    match old.as_ref().map(|old| kind(&old.identity)) {
        Some(old) if old != kind(new) => {
            let message = format!("{} is the certificate of a {old}", path.display());
            Err(Error::Failed(message).with_hint("choose another name, or delete that file"))
        }
        _ => Ok(old),
    }
}

fn warn_of_changes(old: &IssueOptions, new: &IssueOptions) {
    let name = new.identity.name();
    for host in old.hosts.iter().filter(|host| !new.hosts.contains(host)) {
        note(&format!(
            "warning: {name} has lost the host {host}; to keep it, add `{}` and retry",
            command!("--host {}", host)
        ));
    }

    if BTreeSet::from_iter(old.identity.grants()) != BTreeSet::from_iter(new.identity.grants()) {
        note(&format!(
            "warning: the roles have changed from `{}` to `{}`; if that is not intended, issue \
             it again with the earlier roles, and use `dynamokv certs renew` from then on",
            old.identity, new.identity
        ));
    }
}

fn warn_if_authority_expires_first(directory: &Path, new: &IssueOptions) {
    let Ok(authority) = CertificateInfo::read(&path_of(directory, "ca")) else {
        return;
    };

    let left = authority
        .not_after
        .duration_since(SystemTime::now())
        .unwrap_or_default();
    if left < new.valid_for {
        note(&format!(
            "warning: the CA expires in {}, before the certificate of {}; replace the CA by then",
            days(left.as_secs()),
            new.identity.name()
        ));
    }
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

fn wrong(error: dynamokv_security::Error) -> Error {
    Error::Usage(error.to_string())
}

fn no_authority(error: dynamokv_security::Error) -> Error {
    Error::Failed(error.to_string()).with_hint(
        "create a certificate authority (CA) with `dynamokv certs create`, or name its directory \
         with --dir",
    )
}

/// New certificates.
#[derive(Debug, Serialize)]
pub(super) struct Certificates {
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
