//! Chooses from the `AWS_` variables where the S3 client gets its credentials.
//!
//! `object_store` skips a source that lacks a variable, and ends at the role of the instance. A
//! backup would then run with another identity than the operator has meant.

use std::collections::BTreeMap;

/// The `AWS_` variables that are not empty, by their names.
pub(super) type Variables = BTreeMap<String, String>;

/// A source of credentials, described by its variables.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Source {
    required: &'static [&'static str],
    /// Variables that are not needed, but show that this source is meant.
    optional: &'static [&'static str],
}

const KEYS: Source = Source {
    required: &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    optional: &["AWS_SESSION_TOKEN"],
};
const WEB_IDENTITY: Source = Source {
    required: &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    optional: &[],
};
const TASK: Source = Source {
    required: &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    optional: &[],
};
const POD: Source = Source {
    required: &[
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ],
    // `object_store` does not read it, but it shows that this source is meant.
    optional: &["AWS_CONTAINER_AUTHORIZATION_TOKEN"],
};
const INSTANCE: Source = Source {
    required: &[],
    optional: &[],
};

/// The sources that have variables, in the order of their precedence.
const SOURCES: [Source; 4] = [KEYS, WEB_IDENTITY, TASK, POD];

const NO_CREDENTIALS: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
    AWS_EC2_METADATA_DISABLED=false for the role of an EC2 instance";

impl Source {
    /// Returns the first source of which any variable is set. Fails if that one is incomplete.
    pub(super) fn choose(variables: &Variables) -> Result<Self, String> {
        let is_set = |name: &&str| variables.contains_key(*name);

        for source in SOURCES {
            let Some(present) = source.names().find(is_set) else {
                continue;
            };

            let required = source.required.iter().copied();
            let missing: Vec<_> = required.filter(|name| !is_set(name)).collect();
            if missing.is_empty() {
                return Ok(source);
            }
            return Err(format!(
                "the credentials are incomplete: set {}, or unset {present}",
                missing.join(" and ")
            ));
        }

        // On other machines the search for the role of an instance would take long, and mislead.
        match variables.get("AWS_EC2_METADATA_DISABLED") {
            Some(value) if value == "false" => Ok(INSTANCE),
            _ => Err(NO_CREDENTIALS.to_owned()),
        }
    }

    /// Returns whether a variable belongs to another source.
    pub(super) fn excludes(&self, variable: &str) -> bool {
        let others = SOURCES.iter().filter(|other| *other != self);
        others.flat_map(Self::names).any(|name| name == variable)
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        self.required.iter().chain(self.optional).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(names: &[&str], metadata_disabled: &str) -> Result<Source, String> {
        let variables = names
            .iter()
            .map(|name| (*name, "value"))
            .chain([("AWS_EC2_METADATA_DISABLED", metadata_disabled)])
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        Source::choose(&variables.collect())
    }

    #[test]
    fn half_set_credentials_name_the_missing_variable() {
        for source in [KEYS, WEB_IDENTITY, POD] {
            for (present, missing) in [(0, 1), (1, 0)] {
                let error = choose(&[source.required[present]], "false").unwrap_err();
                let advice = format!(": set {},", source.required[missing]);
                assert!(error.contains(&advice), "{error}");
            }
        }

        assert_eq!(
            choose(&["AWS_SESSION_TOKEN"], "false").unwrap_err(),
            "the credentials are incomplete: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
             or unset AWS_SESSION_TOKEN"
        );
    }

    #[test]
    fn no_combination_of_variables_falls_through() {
        let all: Vec<_> = SOURCES.iter().flat_map(Source::names).collect();

        for bits in 1..1_u32 << all.len() {
            let indices = (0..all.len()).filter(|index| bits & (1 << index) != 0);
            let set: Vec<_> = indices.map(|index| all[index]).collect();

            let meant = SOURCES.into_iter().find(|source| !source.excludes(set[0]));
            let expected =
                meant.filter(|source| source.required.iter().all(|name| set.contains(name)));
            for metadata_disabled in ["true", "false"] {
                assert_eq!(choose(&set, metadata_disabled).ok(), expected, "{set:?}");
            }
        }
    }

    #[test]
    fn the_role_of_the_instance_is_used_only_on_request() {
        assert_eq!(choose(&["AWS_REGION"], "false"), Ok(INSTANCE));
        assert!(choose(&["AWS_REGION"], "true").is_err());
        assert!(Source::choose(&Variables::new()).is_err());
    }
}
