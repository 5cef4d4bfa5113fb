//! A path in a bucket of an S3-compatible store. `object_store` signs requests, follows the pages of
//! listings, and repeats what was throttled or has failed. Files are small enough for one request.

use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{ClientConfigKey, Error, ObjectStore, ObjectStoreExt, RetryConfig, path};

use super::Listing;

#[derive(Debug, Clone)]
pub(super) struct Path {
    store: Arc<AmazonS3>,
    bucket: String,
    path: path::Path,
}

/// One of these tells where the credentials are.
const CREDENTIALS: [&str; 4] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
];
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const NO_CREDENTIALS: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
    AWS_EC2_METADATA_DISABLED=false for the role of an EC2 instance";
/// Time for one request, in which a slow line must carry a file.
const TIMEOUT: Duration = Duration::from_secs(300);

impl Path {
    /// Opens `BUCKET/PATH`.
    pub(super) fn open(text: &str) -> Result<Self, String> {
        let (bucket, path) = text.split_once('/').unwrap_or((text, ""));
        if bucket.is_empty() {
            return Err("name a bucket: s3://BUCKET/PATH".to_owned());
        }

        let variable = |name: &&str| env::var(name).ok().filter(|value| !value.is_empty());
        // Elsewhere the search for the role of an instance would take minutes, and then mislead.
        let is_instance =
            variable(&"AWS_EC2_METADATA_DISABLED").is_some_and(|value| value == "false");
        if CREDENTIALS.iter().find_map(variable).is_none() && !is_instance {
            return Err(NO_CREDENTIALS.to_owned());
        }

        // Ring, as for the nodes. It fails if the program has chosen a provider already.
        #[allow(deprecated)]
        let _ = rustls::crypto::ring::default_provider().install_default();

        let retry = RetryConfig {
            retry_timeout: 2 * TIMEOUT,
            ..RetryConfig::default()
        };
        let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_retry(retry)
            .with_config(timeout, format!("{}s", TIMEOUT.as_secs()));
        if let Some(endpoint) = ENDPOINTS.iter().find_map(variable) {
            if !endpoint.starts_with("http://") && !endpoint.starts_with("https://") {
                return Err(format!(
                    "AWS_ENDPOINT_URL: {endpoint:?} must begin with https:// or http://"
                ));
            }
            let is_plain = endpoint.starts_with("http://");
            builder = builder.with_endpoint(endpoint).with_allow_http(is_plain);
        }

        Ok(Self {
            store: Arc::new(builder.build().map_err(reason)?),
            bucket: bucket.to_owned(),
            path: path::Path::parse(path).map_err(|error| error.to_string())?,
        })
    }

    pub(super) fn child(&self, name: &str) -> Self {
        let path = self.path.parts().chain([name.into()]).collect();
        Self {
            path,
            ..self.clone()
        }
    }

    pub(super) fn parent(&self) -> Option<(Self, String)> {
        let mut parts: Vec<_> = self.path.parts().collect();
        let name = parts.pop()?.as_ref().to_owned();
        let path = parts.into_iter().collect();
        Some((
            Self {
                path,
                ..self.clone()
            },
            name,
        ))
    }

    pub(super) async fn get(&self) -> Result<Option<Bytes>, String> {
        match self.store.get(&self.path).await {
            Err(Error::NotFound { .. }) => Ok(None),
            found => found
                .map_err(reason)?
                .bytes()
                .await
                .map(Some)
                .map_err(reason),
        }
    }

    pub(super) async fn put(&self, bytes: Bytes) -> Result<(), String> {
        let written = self.store.put(&self.path, bytes.into()).await;
        written.map(drop).map_err(reason)
    }

    pub(super) async fn delete(&self, names: Vec<String>) -> Result<(), String> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.child(name).path)).collect();
        let mut deleted = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(reason(error)),
            }
        }
        Ok(())
    }

    pub(super) async fn list(&self) -> Result<Listing, String> {
        let listed = self.store.list_with_delimiter(Some(&self.path)).await;
        let listed = listed.map_err(reason)?;
        let name = |path: &path::Path| path.filename().map(str::to_owned);
        let files = listed.objects.iter();
        let files = files.filter_map(|object| Some((name(&object.location)?, object.size)));
        Ok(Listing {
            files: files.collect(),
            folders: listed.common_prefixes.iter().filter_map(name).collect(),
        })
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.path)
    }
}

/// Returns the code and message of the server if it has sent them, and else all causes.
fn reason(error: Error) -> String {
    let mut text = error.to_string();
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0)
    };
    if let Some(code) = element("Code") {
        let message = element("Message").unwrap_or_default();
        return format!("the server answers {code}: {message}");
    }
    let mut innermost: &dyn std::error::Error = &error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    if !text.contains(&innermost.to_string()) {
        text = format!("{text}: {innermost}");
    }
    text
}
