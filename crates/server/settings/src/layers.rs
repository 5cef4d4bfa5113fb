//! Merges settings from their *layers*: a file, the environment and flags. Later layers override
//! earlier ones.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use toml::de::DeTable;
use toml::{Table, Value};

use crate::text::bare;
use crate::{Error, Invalid, Loaded, Origin, Schema, Setting, Settings};

/// Settings from the file, the environment and the flags. Later ones override earlier ones.
#[derive(Clone)]
pub struct Layers {
    schema: Schema,
    values: BTreeMap<String, (Value, Origin)>,
    /// Origins of values that had quotes.
    quoted: Vec<Origin>,
    /// The values of the file that a variable has replaced by others.
    overridden: Table,
}

impl Layers {
    /// Creates empty layers for the settings of `T`.
    pub fn of<T: Settings>() -> Self {
        Self {
            schema: Schema::of::<T>(),
            values: BTreeMap::new(),
            quoted: Vec::new(),
            overridden: Table::new(),
        }
    }

    /// Adds a TOML file. `path` is used in the origins of its values.
    ///
    /// # Errors
    /// Invalid TOML, an unknown key, or an invalid value.
    pub fn file(mut self, path: &Path, text: &str) -> Result<Self, Error> {
        // Some editors begin a file with a byte order mark.
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let syntax = |error: toml::de::Error| {
            let line = line_at(text, error.span().unwrap_or_default().start);
            Error::Syntax {
                path: path.to_owned(),
                reason: format!("line {line}: {}", error.message()),
            }
        };
        let table: Table = toml::from_str(text).map_err(syntax)?;
        // `Table` has no positions, so a second parse finds the line of each key.
        let spans = DeTable::parse(text).map_err(syntax)?;
        let line_of: BTreeMap<&str, usize> = spans
            .get_ref()
            .keys()
            .map(|key| (key.get_ref().as_ref(), line_at(text, key.span().start)))
            .collect();

        for (key, value) in table {
            let origin = Origin::File {
                path: path.to_owned(),
                line: line_of.get(key.as_str()).copied().unwrap_or(1),
            };
            let Some(setting) = self.schema.get(&key) else {
                let nearest = self.schema.nearest(&key).map(str::to_owned);
                return Err(Error::Unknown {
                    key,
                    origin,
                    nearest,
                });
            };

            let read = setting.kind.read(value);
            let value = read
                .map_err(|reason| setting.invalid(reason))
                .map_err(from(&origin))?;
            self.values.insert(key, (value, origin));
        }

        Ok(self)
    }

    /// Adds the environment variables that `variable` returns. Empty ones count as not set.
    ///
    /// # Errors
    /// A value that is invalid.
    pub fn environment(self, variable: impl Fn(&str) -> Option<String>) -> Result<Self, Error> {
        self.texts(|setting| {
            let text = variable(&setting.variable).filter(|text| !bare(text).is_empty())?;
            let origin = Origin::Environment {
                variable: setting.variable.clone(),
            };
            Some((text, origin))
        })
    }

    /// Adds the flags that `flag` returns for a key.
    ///
    /// # Errors
    /// A value that is invalid.
    pub fn flags(self, flag: impl Fn(&str) -> Option<String>) -> Result<Self, Error> {
        self.texts(|setting| {
            let origin = Origin::Flag {
                flag: setting.flag(),
            };
            Some((flag(&setting.key)?, origin))
        })
    }

    /// Adds a layer whose values are texts, which `text_of` returns with their origins.
    fn texts(
        mut self,
        text_of: impl Fn(&Setting) -> Option<(String, Origin)>,
    ) -> Result<Self, Error> {
        for setting in self.schema.settings() {
            let Some((text, origin)) = text_of(setting) else {
                continue;
            };
            if setting.is_secret && matches!(origin, Origin::Flag { .. }) {
                let reason = format!(
                    "cannot be a flag, since other users of this machine can see arguments: set {}, \
                     or put it into a file",
                    setting.variable
                );
                return Err(from(&origin)(Invalid::new(&setting.key, reason)));
            }
            if bare(&text) != text.trim() {
                self.quoted.push(origin.clone());
            }
            let read = setting.kind.parse(&text);
            let value = read
                .map_err(|reason| setting.invalid(reason))
                .and_then(|value| setting.accept(value))
                .map_err(from(&origin))?;

            if let Some((old, Origin::File { .. })) = self.values.get(&setting.key)
                && matches!(origin, Origin::Environment { .. })
                && *old != value
            {
                self.overridden
                    .insert(setting.key.clone(), setting.shown(old));
            }
            self.values.insert(setting.key.clone(), (value, origin));
        }
        Ok(self)
    }

    /// Merges the layers.
    ///
    /// # Errors
    /// Settings that conflict with each other.
    pub fn resolve<T: Settings>(self) -> Result<Loaded<T>, Error> {
        let origin_of = |key: &str| match self.values.get(key) {
            Some((_, origin)) => origin.clone(),
            None => Origin::Default,
        };
        let table: Table = self
            .values
            .iter()
            .map(|(key, (value, _))| (key.clone(), value.clone()))
            .collect();

        let with_origin = |invalid: Invalid| Error::Invalid {
            origin: origin_of(&invalid.key),
            invalid,
        };
        // An error that the schema does not detect has no key.
        let settings: T = table.try_into().map_err(|error: toml::de::Error| {
            with_origin(Invalid::new("(all)", error.message().to_owned()))
        })?;
        self.schema.check(&settings).map_err(with_origin)?;

        Ok(Loaded {
            settings,
            origins: self
                .values
                .into_iter()
                .map(|(key, (_, from))| (key, from))
                .collect(),
            quoted: self.quoted,
            overridden: self.overridden,
            schema: self.schema,
        })
    }
}

/// Shows no values, since some may be secret.
impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origins = self.values.iter().map(|(key, (_, origin))| (key, origin));
        f.debug_map().entries(origins).finish()
    }
}

fn from(origin: &Origin) -> impl FnOnce(Invalid) -> Error {
    |invalid| Error::Invalid {
        invalid,
        origin: origin.clone(),
    }
}

fn line_at(text: &str, byte: usize) -> usize {
    let before = text.as_bytes().get(..byte).unwrap_or_default();
    1 + before.iter().filter(|byte| **byte == b'\n').count()
}
