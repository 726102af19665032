//! Temporary keys from instance metadata, STS or a container's agent. object_store fetches and
//! renews them.
//!
//! A service is asked only if a setting or the environment names it.

use std::{sync::Arc, time::Duration};

use hyper::header::{AUTHORIZATION, HeaderValue};
use object_store::{
    CredentialProvider, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider},
    client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService},
};

use super::{
    TierOptions, TierSpec,
    credentials::{NoCredentials, variable},
    failure,
    transport::Transport,
};

/// The address to which ECS's relative URI refers.
const ECS_AGENT: &str = "http://169.254.170.2";
const MAX_RETRIES: usize = 4;
/// Long enough to retry after only one idle timeout, because all requests of the tier wait for the
/// key.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct KeyService {
    name: &'static str,
    keys: AwsCredentialProvider,
}

impl KeyService {
    /// The service that the settings or the environment name. Sends no request.
    pub(crate) fn find(
        spec: &TierSpec,
        options: &TierOptions,
    ) -> Result<Option<KeyService>, String> {
        let transport = |proxy| Transport::new(options, proxy).map_err(|error| error.to_string());
        let (name, builder) = if let Some(url) = &options.metadata_service {
            let builder = builder().with_metadata_endpoint(url.trim_end_matches('/'));
            let builder = builder.with_http_connector(transport(None)?);
            ("tier.metadata_service", builder)
        } else if let Some(file) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") {
            let builder =
                web_identity(spec, file)?.with_http_connector(transport(spec.proxy.as_deref())?);
            ("STS (web identity)", builder)
        } else if let Some(url) = container_url()? {
            let builder = container(url, transport(None)?)?;
            ("the container's credentials service", builder)
        } else {
            return Ok(None);
        };

        // The library hands out its providers only as a part of a store.
        let store = builder.build().map_err(|error| error.to_string())?;
        Ok(Some(KeyService {
            name,
            keys: store.credentials().clone(),
        }))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for KeyService {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        // Only text is passed on, so that the service's status is never taken for the bucket's.
        let explain =
            |error| NoCredentials(format!("{} {}", self.name, failure::of_key_service(&error)));
        Ok(self.keys.get_credential().await.map_err(explain)?)
    }
}

fn builder() -> AmazonS3Builder {
    AmazonS3Builder::new()
        .with_bucket_name("unused")
        // Replaces the default address, to which the library falls back if a source is incomplete.
        .with_metadata_endpoint("")
        .with_retry(RetryConfig {
            max_retries: MAX_RETRIES,
            retry_timeout: RETRY_TIMEOUT,
            ..Default::default()
        })
}

fn web_identity(spec: &TierSpec, token_file: String) -> Result<AmazonS3Builder, String> {
    let role = variable("AWS_ROLE_ARN").ok_or("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN")?;
    let builder = builder()
        .with_region(variable("AWS_REGION").unwrap_or_else(|| spec.region().into()))
        .with_config(Key::WebIdentityTokenFile, token_file)
        .with_config(Key::RoleArn, role)
        .with_config(
            Key::RoleSessionName,
            variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "ipfs-kit".into()),
        );

    Ok(match variable("AWS_ENDPOINT_URL_STS") {
        Some(url) => builder.with_config(Key::StsEndpoint, url),
        None => builder,
    })
}

fn container_url() -> Result<Option<String>, String> {
    match variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        Some(path) if path.starts_with('/') => Ok(Some(format!("{ECS_AGENT}{path}"))),
        Some(_) => Err("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI has to start with /".into()),
        None => Ok(variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")),
    }
}

fn container(url: String, transport: Transport) -> Result<AmazonS3Builder, String> {
    let builder = builder().with_config(Key::ContainerCredentialsFullUri, url);
    if let Some(file) = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
        return Ok(builder
            .with_config(Key::ContainerAuthorizationTokenFile, file)
            .with_http_connector(transport));
    }

    // The library takes a full URI only with a token file, so it gets an empty one.
    let token = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN")
        .map(HeaderValue::try_from)
        .transpose();
    let token =
        token.map_err(|_| "AWS_CONTAINER_AUTHORIZATION_TOKEN has to be one line of text")?;
    let builder = builder.with_config(Key::ContainerAuthorizationTokenFile, "/dev/null");
    Ok(builder.with_http_connector(FixedToken { transport, token }))
}

/// Replaces the header `Authorization` of each request.
#[derive(Clone)]
struct FixedToken {
    transport: Transport,
    token: Option<HeaderValue>,
}

impl std::fmt::Debug for FixedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FixedToken")
    }
}

impl HttpConnector for FixedToken {
    fn connect(&self, _: &object_store::ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for FixedToken {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match &self.token {
            Some(token) => request.headers_mut().insert(AUTHORIZATION, token.clone()),
            None => request.headers_mut().remove(AUTHORIZATION),
        };
        self.transport.call(request).await
    }
}
