//! Access keys from the environment or a file. No error has any of their text.

use std::{fs::File, io::Read, path::PathBuf, sync::Arc};

use object_store::{CredentialProvider, aws::AwsCredential};

use crate::base::spawn_blocking;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const MAX_FILE_BYTES: u64 = 64 << 10;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NoCredentials(String);

#[derive(Clone, Debug)]
pub(super) enum Credentials {
    Environment,
    /// Read for each request, so that keys can be rotated.
    File(PathBuf),
}

impl Credentials {
    pub(super) fn are_in_environment() -> bool {
        std::env::var_os(KEY_ID).is_some_and(|id| !id.is_empty())
    }

    fn read(&self) -> Result<AwsCredential, NoCredentials> {
        let Credentials::File(path) = self else {
            let remedy = format!("set {KEY_ID} and {SECRET} for the daemon, or add the tier with --credentials-file");
            return key(&|name| std::env::var(name).ok()).ok_or(NoCredentials(remedy));
        };
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
        read.map_err(|error| NoCredentials(format!("cannot read {}: {error}", path.display())))?;
        // This follows a byte order mark.
        let text = encoding_rs::UTF_8.decode(&bytes).0;
        let lacking =
            || format!("{} needs the lines {KEY_ID}=… and {SECRET}=…, in no section or in [default]", path.display());
        key(&|name| value(&text, name)).ok_or_else(|| NoCredentials(lacking()))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Credentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let source = self.clone();
        let read = spawn_blocking(move || source.read()).await.unwrap_or_else(|e| Err(NoCredentials(e.to_string())));
        read.map(Arc::new).map_err(|error| object_store::Error::Generic { store: "S3", source: Box::new(error) })
    }
}

fn key(get: &dyn Fn(&str) -> Option<String>) -> Option<AwsCredential> {
    let fits_a_header = |value: &String| !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic());
    let get = |name| get(name).map(|value| value.trim().to_owned()).filter(fits_a_header);
    Some(AwsCredential { key_id: get(KEY_ID)?, secret_key: get(SECRET)?, token: get(TOKEN) })
}

/// A value in AWS's credentials file, or in a file of environment variables.
fn value(text: &str, name: &str) -> Option<String> {
    let mut is_default = true;
    text.split(['\n', '\r']).map(str::trim).find_map(|line| {
        if line.starts_with('[') {
            is_default = line.starts_with("[default]");
        }
        let (key, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
        let value = value.split_whitespace().next()?.trim_matches(['"', '\'']);
        (is_default && key.trim().eq_ignore_ascii_case(name)).then(|| value.to_owned())
    })
}
