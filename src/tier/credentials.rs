//! Chooses the source of a tier's access key. Errors never contain a key or a token. Start at
//! [`provider`].

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::Arc,
};

use object_store::{
    CredentialProvider,
    aws::{AwsCredential, AwsCredentialProvider},
};

use ipfs_kit_base::{spawn_blocking, text_file};

use super::{
    TierOptions, TierSpec,
    key_file::{self, DEFAULT_PROFILE, KEY_ID, SECRET},
    key_service::KeyService,
};

const PROFILE: &str = "AWS_PROFILE";
const SHARED_FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
const MAX_FILE_BYTES: u64 = 64 << 10;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NoCredentials(pub String);

impl From<NoCredentials> for object_store::Error {
    fn from(error: NoCredentials) -> Self {
        object_store::Error::Generic {
            store: "S3",
            source: Box::new(error),
        }
    }
}

#[derive(Clone, Debug)]
enum Credentials {
    Environment,
    /// Read for each request, so that keys can be rotated.
    File {
        path: PathBuf,
        profile: String,
    },
    /// Fails each request with this reason: a wrong environment must not keep the repo from
    /// opening.
    Unusable(String),
}

/// The first configured source of credentials. No other is tried when it fails.
pub(super) fn provider(spec: &TierSpec, options: &TierOptions) -> AwsCredentialProvider {
    choose(spec, options).unwrap_or_else(|reason| Arc::new(Credentials::Unusable(reason)))
}

fn choose(spec: &TierSpec, options: &TierOptions) -> Result<AwsCredentialProvider, String> {
    if spec.credentials_file.is_some() || spec.profile.is_some() {
        return from_file(spec, spec.profile.clone());
    }
    if variable(KEY_ID).is_some() {
        return Ok(Arc::new(Credentials::Environment));
    }
    if let Some(service) = KeyService::find(spec, options)? {
        return Ok(Arc::new(service));
    }
    if variable(PROFILE).is_some() || variable(SHARED_FILE).is_some() {
        return from_file(spec, variable(PROFILE));
    }
    Ok(Arc::new(Credentials::Environment))
}

fn from_file(spec: &TierSpec, profile: Option<String>) -> Result<AwsCredentialProvider, String> {
    let path = key_path(spec)
        .ok_or_else(|| format!("a profile needs `--credentials-file`, {SHARED_FILE} or HOME"))?;
    let profile = profile.unwrap_or_else(|| DEFAULT_PROFILE.into());
    Ok(Arc::new(Credentials::File { path, profile }))
}

impl Credentials {
    fn read(self) -> Result<AwsCredential, String> {
        match self {
            Credentials::Environment => key_file::key(&variable).ok_or_else(|| {
                format!(
                    "set {KEY_ID} and {SECRET} for the daemon, or add the tier with \
                     `--credentials-file` or `--profile`"
                )
            }),
            Credentials::File { path, profile } => key_file::parse(&read_text(&path)?, &profile)
                .map_err(|reason| format!("{} {reason}", path.display())),
            Credentials::Unusable(reason) => Err(reason),
        }
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Credentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let source = self.clone();
        let read = spawn_blocking(move || source.read())
            .await
            .unwrap_or_else(|error| Err(error.to_string()));
        Ok(Arc::new(read.map_err(NoCredentials)?))
    }
}

/// Whether the environment has neither a whole access key nor a file of them.
pub(super) fn are_unset() -> bool {
    key_file::key(&variable).is_none() && variable(PROFILE).or(variable(SHARED_FILE)).is_none()
}

/// Whether the environment names no source of an access key at all.
pub(super) fn have_no_source(spec: &TierSpec, options: &TierOptions) -> bool {
    are_unset() && variable(KEY_ID).is_none() && matches!(KeyService::find(spec, options), Ok(None))
}

/// `AWS_PROFILE`, if the tier has a file with profiles. Blocking.
pub(super) fn default_profile(spec: &TierSpec) -> Option<String> {
    let profile = variable(PROFILE)?;
    let text = read_text(spec.credentials_file.as_ref()?).ok()?;
    key_file::has_profiles(&text).then_some(profile)
}

/// The region of the environment, or of the profile if one is named. Blocking.
pub(super) fn default_region(spec: &TierSpec) -> Option<String> {
    let named = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    named.or_else(|| profile_value(spec, "region"))
}

/// The server of the environment, or of the profile if one is named. Blocking.
pub(super) fn default_endpoint(spec: &TierSpec) -> Option<String> {
    let named = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
    named.or_else(|| profile_value(spec, "endpoint_url"))
}

fn profile_value(spec: &TierSpec, name: &str) -> Option<String> {
    let profile = spec.profile.clone().or_else(|| variable(PROFILE))?;
    let files = [key_path(spec), aws_path("AWS_CONFIG_FILE", "config")];
    files
        .iter()
        .flatten()
        .find_map(|path| key_file::value(&read_text(path).ok()?, &profile, name))
}

/// A variable of the environment; an empty one counts as unset.
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name)
        .ok()
        .map(|value| value.trim().to_owned())
        .filter(|value| !value.is_empty())
}

fn key_path(spec: &TierSpec) -> Option<PathBuf> {
    spec.credentials_file
        .clone()
        .or_else(|| aws_path(SHARED_FILE, "credentials"))
}

/// The path in the variable `name`, or else `~/.aws/FILE`.
fn aws_path(name: &str, file: &str) -> Option<PathBuf> {
    variable(name)
        .map(PathBuf::from)
        .or_else(|| Some(Path::new(&variable("HOME")?).join(".aws").join(file)))
}

fn read_text(path: &Path) -> Result<String, String> {
    File::open(path)
        .and_then(|file| text_file::read_lossy(file, MAX_FILE_BYTES))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))
}
