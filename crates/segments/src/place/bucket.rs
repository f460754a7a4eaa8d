//! A bucket of S3, of Azure Blob Storage or of Google Cloud Storage.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, ObjectStoreExt};

use super::Entry;
use crate::error::Error;

/// A bucket, with the prefix under which the folders are stored.
#[derive(Debug)]
pub(super) struct Bucket {
    store: Box<dyn ObjectStore>,
    /// The prefix of all names.
    prefix: Path,
    text: String,
    /// True once a file that was written has got a version id.
    has_seen_version: AtomicBool,
}

impl Bucket {
    /// Opens `SCHEME://BUCKET/PREFIX`, whose scheme is one of [`super::BUCKET_SCHEMES`]. The credentials and
    /// the endpoint come from the environment.
    pub(super) fn open(text: &str) -> Result<Bucket, Error> {
        let (scheme, path) = text
            .split_once("://")
            .expect("the caller has seen a scheme");
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        if bucket.contains(['@', ':']) {
            let advice = "a bucket URL must not contain credentials: set them in the environment, such as \
                          AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
            return Err(Error::Invalid(advice.into()));
        }
        if bucket.is_empty() {
            return Err(Error::Invalid(format!(
                "missing bucket name: use {scheme}://BUCKET or {scheme}://BUCKET/PREFIX"
            )));
        }

        // The clients use the process's default crypto provider, and panic without one. An
        // error only means that one is already installed.
        #[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let store = connect(scheme, bucket).map_err(|error| {
            Error::Invalid(format!("{text} cannot be used: {}", with_causes(&error)))
        })?;
        let prefix = Path::parse(prefix.trim_end_matches('/'))
            .map_err(|error| Error::Invalid(format!("{text} cannot be used: {error}")))?;
        Ok(Bucket {
            store,
            prefix,
            text: text.to_owned(),
            has_seen_version: AtomicBool::new(false),
        })
    }

    pub(super) fn keeps_versions(&self) -> bool {
        self.has_seen_version.load(Ordering::Relaxed)
    }

    pub(super) async fn list(&self) -> Result<Vec<String>, Error> {
        let prefix = (!self.prefix.as_ref().is_empty()).then_some(&self.prefix);
        let listed = self.store.list_with_delimiter(prefix).await;
        let listed = listed.map_err(|error| Error::place("list", &self.text, error))?;
        Ok(listed
            .common_prefixes
            .iter()
            .filter_map(|path| Some(path.filename()?.to_owned()))
            .collect())
    }

    pub(super) async fn entries(&self, folder: &str) -> Result<Vec<Entry>, Error> {
        let listed = self
            .store
            .list_with_delimiter(Some(&self.path(folder)))
            .await;
        let listed = listed.map_err(|error| self.failed("list", folder, error))?;
        let files = listed
            .objects
            .iter()
            .map(|object| (&object.location, object.size));
        let folders = listed.common_prefixes.iter().map(|path| (path, 0));

        let mut entries = Vec::new();
        for (path, bytes) in files.chain(folders) {
            if let Some(name) = path.filename() {
                let name = name.to_owned();
                entries.push(Entry { name, bytes });
            }
        }
        Ok(entries)
    }

    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        let put = self.store.put(&self.path(name), bytes.into()).await;
        let put = put.map_err(|error| self.failed("write", name, error))?;
        // S3 calls the version `null` if versioning is off or suspended.
        if put.version.is_some_and(|id| !id.is_empty() && id != "null") {
            self.has_seen_version.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(super) async fn get(&self, name: &str) -> Result<Option<Bytes>, Error> {
        let got = async { self.store.get(&self.path(name)).await?.bytes().await };
        if_exists(got.await).map_err(|error| self.failed("read", name, error))
    }

    pub(super) async fn get_range(
        &self,
        name: &str,
        range: Range<u64>,
    ) -> Result<Option<Bytes>, Error> {
        let got = self.store.get_range(&self.path(name), range).await;
        if_exists(got).map_err(|error| self.failed("read", name, error))
    }

    pub(super) async fn size(&self, name: &str) -> Result<Option<u64>, Error> {
        let found = if_exists(self.store.head(&self.path(name)).await);
        Ok(found
            .map_err(|error| self.failed("access", name, error))?
            .map(|found| found.size))
    }

    pub(super) async fn remove(&self, name: &str) -> Result<(), Error> {
        let removed = if_exists(self.store.delete(&self.path(name)).await);
        removed
            .map(|_| ())
            .map_err(|error| self.failed("remove", name, error))
    }

    fn path(&self, name: &str) -> Path {
        name.split('/')
            .fold(self.prefix.clone(), |path, part| path.join(part))
    }

    fn failed(&self, attempted: &'static str, name: &str, error: object_store::Error) -> Error {
        Error::place(
            attempted,
            format!("{}/{name}", self.text.trim_end_matches('/')),
            error,
        )
    }
}

fn connect(scheme: &str, bucket: &str) -> object_store::Result<Box<dyn ObjectStore>> {
    Ok(match scheme {
        "az" => Box::new(
            MicrosoftAzureBuilder::from_env()
                .with_container_name(bucket)
                .build()?,
        ),
        "gs" => Box::new(
            GoogleCloudStorageBuilder::from_env()
                .with_bucket_name(bucket)
                .build()?,
        ),
        "s3" => {
            let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
            if is_in_clear_text(&builder) {
                // A minimal container may have no CA certificates, and plain HTTP needs none.
                let key = AmazonS3ConfigKey::Client(ClientConfigKey::NoSystemCertificates);
                builder = builder.with_config(key, "true");
            }
            Box::new(builder.build()?)
        }
        _ => unreachable!("{scheme} is not the scheme of a bucket"),
    })
}

/// True if nothing is called over TLS: neither the store nor, for keys, another service.
fn is_in_clear_text(builder: &AmazonS3Builder) -> bool {
    let setting = |key| builder.get_config_value(&key);
    let endpoint =
        setting(AmazonS3ConfigKey::S3Endpoint).or_else(|| setting(AmazonS3ConfigKey::Endpoint));
    endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"))
        && setting(AmazonS3ConfigKey::AccessKeyId).is_some()
}

/// Formats an error with its causes, which are often the only explanation of a certificate problem.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.ends_with(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}

fn if_exists<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
