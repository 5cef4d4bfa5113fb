//! Turns the `AWS_` environment variables into the settings of an S3 client.

use std::time::Duration;
use std::{env, fs};

use object_store::aws::AmazonS3Builder;
use object_store::{Certificate, ClientOptions, RetryConfig};

use super::credentials::{Source, Variables};

/// The variables that can name the endpoint, in the order of their precedence.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
/// These go into headers, and `object_store` panics at one that is invalid.
const IN_HEADERS: [&str; 4] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SESSION_TOKEN",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
];
/// Time for one request, in which a slow line must carry a file.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Reads the variables of this process.
pub(super) fn variables() -> Variables {
    env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
        .map(|(name, value)| (name, value.to_string_lossy().into_owned()))
        .collect()
}

/// Returns the settings of a client that sends each request once.
pub(super) fn builder(variables: &Variables) -> Result<AmazonS3Builder, String> {
    let source = Source::choose(variables)?;

    let mut options = ClientOptions::new().with_timeout(TIMEOUT);
    if let Some(file) = variables.get("AWS_CA_BUNDLE") {
        let invalid = |reason| {
            format!("AWS_CA_BUNDLE: {file:?}: {reason}; name a file of certificates in PEM")
        };
        for authority in authorities(file).map_err(invalid)? {
            options = options.with_root_certificate(authority);
        }
    }

    let mut builder = AmazonS3Builder::new().with_client_options(options);
    for (name, value) in variables.iter().filter(|(name, _)| !source.excludes(name)) {
        if IN_HEADERS.contains(&name.as_str()) && value.contains(char::is_control) {
            return Err(format!(
                "{name} has a line break or another control character; remove it"
            ));
        }
        // Variables that `object_store` does not know are ignored.
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }

    let mut endpoints = ENDPOINTS.into_iter();
    if let Some((name, endpoint)) = endpoints.find_map(|name| variables.get_key_value(name)) {
        check_endpoint(endpoint).map_err(|reason| format!("{name}: {endpoint:?} {reason}"))?;
        builder = builder
            .with_endpoint(endpoint)
            .with_allow_http(endpoint.starts_with("http://"));
    }

    // The module `retry` does the retrying, so that it can report the wait.
    let once = RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    };
    // Bulk deletes are off, since only the delete of a single object works in every store.
    Ok(builder.with_retry(once).with_disable_bulk_delete(true))
}

fn authorities(file: &str) -> Result<Vec<Certificate>, String> {
    let pem = fs::read(file).map_err(|error| error.to_string())?;
    match Certificate::from_pem_bundle(&pem) {
        Ok(found) if found.is_empty() => Err("it has no certificate".to_owned()),
        found => found.map_err(|_| "a certificate is invalid".to_owned()),
    }
}

fn check_endpoint(endpoint: &str) -> Result<(), String> {
    if !endpoint.starts_with("http://") && !endpoint.starts_with("https://") {
        return Err("must begin with https:// or http://".to_owned());
    }
    if !endpoint.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("must be ASCII without spaces".to_owned());
    }

    match reqwest::Url::parse(endpoint) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("is not a URL: {error}")),
    }
}
