//! The result of loading: the merged settings, and the origin of each value.

use std::collections::BTreeMap;
use std::fmt;

use toml::Table;

use crate::{Origin, Schema, Settings};

/// The merged settings of all sources. Its text form is an equivalent TOML file with the origin of
/// each value.
#[derive(Debug, Clone)]
pub struct Loaded<T> {
    /// The settings, validated.
    pub settings: T,
    /// The values of the file that a variable has replaced by others.
    #[doc(hidden)]
    pub overridden: Table,
    pub(crate) origins: BTreeMap<String, Origin>,
    pub(crate) quoted: Vec<Origin>,
    pub(crate) schema: Schema,
}

impl<T: Settings> Loaded<T> {
    /// Returns the origin of a setting.
    pub fn origin(&self, key: &str) -> &Origin {
        self.origins.get(key).unwrap_or(&Origin::Default)
    }

    /// Returns the variables and flags whose quotes were removed. A program can warn about them, in
    /// case the quotes were meant as part of the value.
    pub fn quoted(&self) -> &[Origin] {
        &self.quoted
    }
}

impl<T: Settings> fmt::Display for Loaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let table = Table::try_from(&self.settings).map_err(|_| fmt::Error)?;
        let lines: Vec<_> = self
            .schema
            .settings()
            .iter()
            .map(|setting| {
                let text = match table.get(&setting.key) {
                    Some(value) => format!("{} = {}", setting.key, setting.shown(value)),
                    None => format!("# {} is not set", setting.key),
                };
                (text, self.origin(&setting.key))
            })
            .collect();
        let width = lines.iter().map(|(text, _)| text.chars().count()).max();
        let width = width.unwrap_or(0).min(WIDTH_MAX);
        for (text, origin) in lines {
            writeln!(f, "{text:width$}  # {origin}")?;
        }
        Ok(())
    }
}

/// Wider values are not aligned, so that the origins stay visible.
const WIDTH_MAX: usize = 48;
