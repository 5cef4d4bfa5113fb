//! Lists the certificates in the directory of a certificate authority, for `dynamokv certs list`,
//! and keeps a copy of each one that a renewal replaces.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use dynamokv_security::durable::sync_name;
use dynamokv_security::{CertificateInfo, serial_number};
use serde::Serialize;

use super::{WARN_BEFORE_S, failed};
use crate::command::token::days;
use crate::error::{Error, Result};
use crate::output::{Ink, Tone, View, lines};

/// The subdirectory for replaced certificates.
const PREVIOUS: &str = "previous";

pub(super) fn path_of(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.crt"))
}

/// Copies a certificate that is about to be replaced, since it stays valid and only its serial
/// number can deny it. Returns that number, or `None` if there is no such certificate.
pub(super) fn keep_previous(directory: &Path, name: &str) -> Result<Option<String>> {
    let path = path_of(directory, name);
    let Ok(CertificateInfo {
        serial,
        identity: Some(_),
        ..
    }) = CertificateInfo::read(&path)
    else {
        return Ok(None);
    };

    let previous = directory.join(PREVIOUS);
    let copy = path_of(&previous, &format!("{name}.{serial}"));
    fs::create_dir_all(&previous).map_err(Error::io(previous.display()))?;
    let keep = || {
        fs::copy(path, &copy)?;
        File::open(&copy)?.sync_all()?;
        sync_name(&copy)?;
        sync_name(&previous)
    };
    keep().map_err(Error::io(copy.display()))?;
    Ok(Some(serial))
}

pub(super) fn list(directory: &Path) -> Result<Listed> {
    let certificates = read_all(directory)?;

    let subdirectory = directory.join(PREVIOUS);
    let mut previous = if subdirectory.is_dir() {
        read_all(&subdirectory)?
    } else {
        Vec::new()
    };
    // A renewal that has failed leaves a copy of the current certificate.
    previous.retain(|old| {
        old.expires_in_s > 0 && certificates.iter().all(|new| new.serial != old.serial)
    });

    Ok(Listed {
        certificates,
        previous,
    })
}

fn read_all(directory: &Path) -> Result<Vec<InDirectory>> {
    let unreadable = || Error::io(directory.display());
    let mut certificates = Vec::new();
    for file in fs::read_dir(directory).map_err(unreadable())? {
        let path = file.map_err(unreadable())?.path();
        if path.extension().is_some_and(|ending| ending == "crt") {
            let info = CertificateInfo::read(&path).map_err(failed)?;
            let left = info.not_after.duration_since(SystemTime::now());
            certificates.push(InDirectory {
                certificate: path,
                identity: info.identity.map(|identity| identity.to_string()),
                serial: info.serial,
                expires_in_s: left.unwrap_or_default().as_secs(),
            });
        }
    }

    certificates.sort_by(|one, other| one.certificate.cmp(&other.certificate));
    Ok(certificates)
}

/// The certificates in a directory.
#[derive(Debug, Serialize)]
pub(super) struct Listed {
    certificates: Vec<InDirectory>,
    /// Replaced certificates that have not expired.
    previous: Vec<InDirectory>,
}

#[derive(Debug, Serialize)]
struct InDirectory {
    certificate: PathBuf,
    /// The name and roles that it states.
    identity: Option<String>,
    serial: String,
    expires_in_s: u64,
}

impl Listed {
    /// Returns the serial numbers of the certificates that this current one has replaced.
    pub(super) fn previous_of(&self, serial: &str) -> Vec<String> {
        let number = |of: &InDirectory| serial_number(&of.serial).ok();
        let mut current = self.certificates.iter();
        let Some(current) = current.find(|it| number(it).as_deref() == Some(serial)) else {
            return Vec::new();
        };

        let name = current.certificate.file_stem();
        // A copy is named `NAME.SERIAL.crt`.
        let is_same = |old: &&InDirectory| old.certificate.with_extension("").file_stem() == name;
        self.previous
            .iter()
            .filter(is_same)
            .filter_map(number)
            .collect()
    }
}

impl View for Listed {
    fn human(&self, ink: Ink) -> String {
        let mut table = ink.table(&["FILE", "CERTIFICATE", "SERIAL", "EXPIRES IN"]);
        for listed in self.certificates.iter().chain(&self.previous) {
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
