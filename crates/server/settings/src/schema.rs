//! Describes the settings of a struct, by the JSON schema that it derives.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use toml::{Table, Value};

use crate::text::one_line;
use crate::{Invalid, Kind};

/// A struct of settings. Each field is a setting, and its doc comment the description.
/// `#[schemars(range(...))]` and `#[schemars(length(...))]` set limits;
/// `#[schemars(extend("x-section" = "..."))]` starts a section.
/// `#[schemars(extend("x-secret" = true))]` keeps a value out of errors, listings and arguments.
///
/// Fields are texts, words (a unit enum), numbers, booleans, lists of texts, or options of these.
/// The struct has `#[serde(default, rename_all = "kebab-case")]`.
pub trait Settings: Default + Serialize + DeserializeOwned + JsonSchema {
    /// Prefix of the environment variables, without the underscore.
    const VARIABLES: &'static str;

    /// Aliases of flags: the setting, and the other name.
    const ALIASES: &'static [(&'static str, &'static str)] = &[];

    /// Checks rules between settings, which the limits of a single one cannot express.
    ///
    /// # Errors
    /// The first invalid setting.
    fn check(&self) -> Result<(), Invalid> {
        Ok(())
    }
}

/// The settings of a struct.
#[derive(Debug, Clone, PartialEq)]
pub struct Schema {
    settings: Vec<Setting>,
}

/// One setting.
#[derive(Debug, Clone, PartialEq)]
pub struct Setting {
    /// The name in the file; with two dashes, the flag.
    pub key: String,
    /// The environment variable.
    pub variable: String,
    /// An alias of the flag.
    pub alias: Option<&'static str>,
    /// The type and limits.
    pub kind: Kind,
    /// The default; `None` if it is not set by default.
    pub default: Option<Value>,
    /// The description, one or more sentences.
    pub meaning: String,
    /// The section that starts with this setting.
    pub section: Option<String>,
    /// Whether its value must not be shown.
    pub is_secret: bool,
}

impl Schema {
    /// Returns the settings of `T` in the order of its fields. Fields without a matching [`Kind`]
    /// are left out; a test can find them with [`unsupported_fields`](Self::unsupported_fields).
    /// O(fields).
    pub fn of<T: Settings>() -> Self {
        let properties = properties::<T>();
        let defaults = Table::try_from(T::default()).unwrap_or_default();
        let setting = |(key, property): (&String, &Json)| {
            let text = |name: &str| Some(property.get(name)?.as_str()?.to_owned());
            let alias = T::ALIASES.iter().find(|(of, _)| of == key);
            Some(Setting {
                variable: format!("{}_{}", T::VARIABLES, key.to_uppercase().replace('-', "_")),
                alias: alias.map(|(_, alias)| *alias),
                kind: Kind::of_schema(property)?,
                default: defaults.get(key).cloned(),
                meaning: one_line(&text("description").unwrap_or_default()),
                section: text("x-section"),
                is_secret: property.get("x-secret").is_some(),
                key: key.clone(),
            })
        };
        Self {
            settings: properties.iter().filter_map(setting).collect(),
        }
    }

    /// Returns the fields of `T` that cannot be settings, because no [`Kind`] matches them.
    pub fn unsupported_fields<T: Settings>() -> Vec<String> {
        let no_kind = |(_, property): &(&String, &Json)| Kind::of_schema(property).is_none();
        let properties = properties::<T>();
        let unsupported_fields = properties.iter().filter(no_kind);
        unsupported_fields.map(|(key, _)| key.clone()).collect()
    }

    /// The settings, in the order of the fields.
    pub fn settings(&self) -> &[Setting] {
        &self.settings
    }

    /// Returns the setting with this name. O(settings).
    pub fn get(&self, key: &str) -> Option<&Setting> {
        self.settings.iter().find(|setting| setting.key == key)
    }

    /// Returns the setting with the most similar name, if it is similar enough to be a typo.
    pub fn nearest(&self, key: &str) -> Option<&str> {
        let key = key.to_lowercase().replace('_', "-");
        let names = self.settings.iter().map(|setting| setting.key.as_str());
        let closeness = |name: &str| strsim::jaro_winkler(name, &key);
        names
            .max_by(|a, b| closeness(a).total_cmp(&closeness(b)))
            .filter(|name| closeness(name) >= SIMILAR)
    }

    /// Checks the settings of `of` against their limits and against each other.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn check<T: Settings>(&self, of: &T) -> Result<(), Invalid> {
        let table = Table::try_from(of).map_err(|error| {
            Invalid::new("(all)", format!("cannot be written as TOML: {error}"))
        })?;
        for setting in &self.settings {
            if let Some(value) = table.get(&setting.key) {
                setting.accept(value.clone())?;
            }
        }
        of.check()
    }
}

impl Setting {
    /// Returns `value` if it is within the limits.
    pub(crate) fn accept(&self, value: Value) -> Result<Value, Invalid> {
        self.kind
            .check(value)
            .map_err(|reason| self.invalid(reason))
    }

    /// Returns the error for a `reason` that quotes the value. For a secret, it names only the
    /// limits.
    pub(crate) fn invalid(&self, reason: String) -> Invalid {
        match self.is_secret {
            true => Invalid::new(&self.key, format!("must be {}", self.kind)),
            false => Invalid::new(&self.key, reason),
        }
    }

    /// Returns a value as it may be shown.
    pub(crate) fn shown(&self, value: &Value) -> Value {
        match self.is_secret && self.default.as_ref() != Some(value) {
            true => "(hidden)".into(),
            false => value.clone(),
        }
    }

    /// The flag, including its dashes.
    pub fn flag(&self) -> String {
        format!("--{}", self.key)
    }
}

fn properties<T: JsonSchema>() -> serde_json::Map<String, Json> {
    let mut settings = SchemaSettings::draft2020_12();
    settings.inline_subschemas = true;
    let mut schema = settings.into_generator().into_root_schema_for::<T>();
    match schema.remove("properties") {
        Some(Json::Object(properties)) => properties,
        _ => serde_json::Map::new(),
    }
}

/// Least Jaro-Winkler similarity (0 to 1) of a typo.
const SIMILAR: f64 = 0.8;
