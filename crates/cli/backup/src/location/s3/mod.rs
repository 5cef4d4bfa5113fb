//! Stores the files of backups under a path in a bucket of an S3-compatible store. This is one of
//! the two kinds of `Location`, whose methods state what each operation promises.
//!
//! `object_store` signs the requests. Files are small enough for one request.

mod credentials;
mod failure;
mod retry;
mod settings;
mod timeout;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3ConfigKey, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::{Error, ObjectStoreExt, path};

use self::failure::Failure;
use self::retry::Retry;
use super::Listing;

const DELETES_AT_ONCE: usize = 20;

#[derive(Debug, Clone)]
pub(super) struct Path {
    bucket: Arc<Bucket>,
    path: path::Path,
}

#[derive(Debug)]
struct Bucket {
    name: String,
    client: AmazonS3,
    /// A client that sends a checksum with each upload, as Object Lock demands.
    checksumming: AmazonS3,
    /// Whether the store has refused an upload with a checksum, and taken it without.
    refuses_checksums: AtomicBool,
    retry: Retry,
}

impl Bucket {
    fn open(name: &str) -> Result<Self, String> {
        // TLS uses the `ring` crate, as in the nodes. The call fails if the program has chosen a
        // provider already.
        #[allow(deprecated)]
        let _ = rustls::crypto::ring::default_provider().install_default();

        let mut builder = settings::builder(&settings::variables())?.with_bucket_name(name);
        let client = builder.clone().build().map_err(Failure::from)?;

        // Both clients share one provider of credentials.
        builder = builder.with_credentials(Arc::clone(client.credentials()));
        let algorithm = builder.get_config_value(&AmazonS3ConfigKey::Checksum);
        if algorithm.is_none() {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }

        Ok(Self {
            name: name.to_owned(),
            client,
            checksumming: builder.build().map_err(Failure::from)?,
            refuses_checksums: AtomicBool::new(false),
            retry: Retry::default(),
        })
    }
}

impl Path {
    /// Opens `BUCKET/PATH`.
    pub(super) fn open(text: &str) -> Result<Self, String> {
        let (bucket, path) = text.split_once('/').unwrap_or((text, ""));
        if bucket.is_empty() {
            return Err("name a bucket: s3://BUCKET/PATH".to_owned());
        }
        if bucket.contains(|c: char| c.is_whitespace() || c.is_control() || "<>`".contains(c)) {
            return Err(format!("{bucket:?} is not a valid bucket name"));
        }

        Ok(Self {
            bucket: Arc::new(Bucket::open(bucket)?),
            path: path::Path::parse(path).map_err(|error| error.to_string())?,
        })
    }

    pub(super) fn on_wait(&self, report: impl Fn(&str) + Send + Sync + 'static) {
        let location = self.to_string();
        let report = move |text: &str| report(&format!("{location}: {text}"));
        self.bucket.retry.on_wait(Arc::new(report));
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
        let download = || async {
            match self.bucket.client.get(&self.path).await {
                Err(Error::NotFound { .. }) => Ok(None),
                found => found?.bytes().await.map(Some),
            }
        };
        Ok(self.bucket.retry.run(download).await?)
    }

    pub(super) async fn put(&self, bytes: Bytes) -> Result<(), String> {
        let bucket = &self.bucket;
        if bucket.refuses_checksums.load(Ordering::Relaxed) {
            return Ok(self.upload(&bucket.client, &bytes).await?);
        }

        match self.upload(&bucket.checksumming, &bytes).await {
            // Stores that do not know the checksum header have no common error code for it, so the
            // upload is tried without one.
            Err(refusal) if matches!(refusal.status, Some(400 | 501)) => {
                match self.upload(&bucket.client, &bytes).await {
                    Ok(()) => {
                        bucket.refuses_checksums.store(true, Ordering::Relaxed);
                        Ok(())
                    }
                    Err(Failure { reason, .. }) if reason == refusal.reason => Err(reason),
                    Err(Failure { reason, .. }) => {
                        Err(format!("{}; without a checksum: {reason}", refusal.reason))
                    }
                }
            }
            result => Ok(result?),
        }
    }

    async fn upload(&self, client: &AmazonS3, bytes: &Bytes) -> Result<(), Failure> {
        let upload = || client.put(&self.path, bytes.clone().into());
        self.bucket.retry.run(upload).await.map(drop)
    }

    pub(super) async fn delete(&self, names: Vec<String>) -> Result<(), String> {
        stream::iter(names)
            .map(|name| self.child(&name).delete_file())
            .buffer_unordered(DELETES_AT_ONCE)
            .try_collect()
            .await
    }

    async fn delete_file(self) -> Result<(), String> {
        let delete = || async {
            match self.bucket.client.delete(&self.path).await {
                Err(Error::NotFound { .. }) => Ok(()),
                result => result,
            }
        };
        let deleted = self.bucket.retry.run(delete).await;
        deleted.map_err(|failure| format!("cannot delete a file: {}", failure.reason))
    }

    pub(super) async fn list(&self) -> Result<Listing, String> {
        let prefix = (!self.path.is_root()).then(|| format!("{}/", self.path));
        let name = |path: &path::Path| path.filename().map(str::to_owned);
        let mut listing = Listing::default();
        let mut page_token = None;

        // Each page has attempts of its own, or a long listing might never pass without a failure.
        loop {
            let options = PaginatedListOptions {
                delimiter: Some(path::DELIMITER.into()),
                page_token,
                ..PaginatedListOptions::default()
            };
            let client = &self.bucket.client;
            let list = || client.list_paginated(prefix.as_deref(), options.clone());
            let page = self.bucket.retry.run(list).await?;

            let files = page.result.objects.iter();
            let files = files.filter_map(|object| Some((name(&object.location)?, object.size)));
            listing.files.extend(files);
            let directories = page.result.common_prefixes.iter().filter_map(name);
            listing.directories.extend(directories);

            page_token = page.page_token;
            if page_token.is_none() {
                return Ok(listing);
            }
        }
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket.name, self.path)
    }
}
