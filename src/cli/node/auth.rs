//! `auth`: the tokens of the node's API.

use std::num::{NonZeroU32, NonZeroU64};

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{time, units};
use ipfs_kit_client::{Client, routes};
use ipfs_kit_config::{duration, value::size};
use ipfs_kit_server::http::{
    Scope, access,
    rest::auth::{ApiToken, ApiTokens, CreateApiToken, NewApiToken, RevokeApiToken},
};

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Creates, lists and revokes the API tokens of this node or its cluster. The node's own tokens can
/// be managed without a daemon.
#[derive(Args, Debug)]
#[command(
    after_help = "Tokens are required when the API listens beyond loopback, or the setting \
api.auth is `required`.
Commands send the token in --api-token-file, and with --api-url also that in IPFS_KIT_API_TOKEN.

Examples:
  ipfs-kit auth create laptop --scope read,write
  ipfs-kit auth ls"
)]
pub(crate) struct AuthArgs {
    #[command(subcommand)]
    command: AuthCommand,
}

#[derive(Subcommand, Debug)]
enum AuthCommand {
    #[command(flatten)]
    Stored(TokenCommand),
    /// Print a new secret for the setting api.first_token_file; needs no repo
    #[command(after_help = json_help::<SecretOutput>("Examples:
  ipfs-kit auth secret > api-token"))]
    Secret,
}

#[derive(Serialize, JsonSchema)]
struct SecretOutput {
    /// The secret, which no node knows yet
    token: String,
}

#[derive(Subcommand, Debug)]
enum TokenCommand {
    /// Create a token and print its secret, which is shown only once
    #[command(after_help = json_help::<NewApiToken>("Scopes:
  read     content, pins, metadata, status and metrics
  write    add content; change pins, metadata and the files tree
  tasks    submit, follow and cancel tasks and jobs
  pinning  the Pinning Service API
  admin    all of these, and tokens, keys, settings, peers and members

Examples:
  ipfs-kit auth create prometheus --scope read
  ipfs-kit auth create ci --scope read,write,tasks --ttl 30d --rate-limit 100"))]
    Create {
        /// Name of the token, shown in lists and the audit log
        name: String,
        /// Permissions, separated by commas: read, write, tasks, pinning, admin
        #[arg(long, value_name = "SCOPES", value_delimiter = ',', required = true)]
        scope: Vec<Scope>,
        /// Lifetime of the token: 15m, 12h, 30d [default: unlimited]
        #[arg(long, value_name = "TIME", value_parser = seconds)]
        ttl: Option<NonZeroU64>,
        /// Maximum number of requests per second [default: the setting api.rate_limit]
        #[arg(long, value_name = "N")]
        rate_limit: Option<NonZeroU32>,
        /// Maximum number of pins through the Pinning Service API [default: unlimited]
        #[arg(long, value_name = "N")]
        max_pins: Option<u64>,
        /// Maximum total size of those pins: 500MB, 10GiB [default: unlimited]
        #[arg(long, value_name = "SIZE", value_parser = bytes)]
        max_bytes: Option<u64>,
        /// Make the token valid on every member of the cluster; needs a master's running daemon
        #[arg(long)]
        cluster: bool,
    },
    /// List the tokens, without their secrets
    #[command(name = "ls", after_help = json_help::<ApiTokens>("Examples:
  ipfs-kit auth ls"))]
    List,
    /// Revoke a token and end its open requests
    #[command(after_help = json_help::<ApiToken>("Examples:
  ipfs-kit auth revoke guest"))]
    Revoke {
        /// Name or secret of the token
        name: String,
    },
}

fn seconds(text: &str) -> Result<NonZeroU64, String> {
    let span = duration::parse(text).map_err(|error| error.to_string())?;
    NonZeroU64::new(span.as_secs()).ok_or_else(|| "expected at least one second".into())
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    units::read_size(text).ok_or("expected a number of bytes, or a size such as 500MB or 10GiB")
}

pub(crate) async fn run(args: AuthArgs, context: &Context) -> Result<(), Failure> {
    let AuthCommand::Stored(command) = args.command else {
        let output = SecretOutput {
            token: access::new_secret(),
        };
        return context.show(&output, || output.token.clone());
    };

    let need = match command {
        TokenCommand::Create { cluster: true, .. } => Need::Daemon,
        TokenCommand::Create { .. } => Need::Write,
        TokenCommand::List => Need::Read,
        TokenCommand::Revoke { .. } => Need::Repo,
    };
    let node = reach::node(context, need).await?;
    let result = call(command, node.client(), context).await;
    node.close().await;
    result
}

async fn call(command: TokenCommand, client: &Client, context: &Context) -> Result<(), Failure> {
    match command {
        TokenCommand::Create {
            name,
            scope,
            ttl,
            rate_limit,
            max_pins,
            max_bytes,
            cluster,
        } => {
            let request = CreateApiToken {
                name,
                scopes: scope,
                ttl_seconds: ttl,
                rate_limit,
                max_pins,
                max_bytes,
                cluster,
            };
            let created: NewApiToken = client.post(routes::CREATE_API_TOKEN, &request).await?;
            context.show(&created, || created.token.clone())
        }
        TokenCommand::List => {
            let listed: ApiTokens = client.call(routes::API_TOKENS, &[]).await?;
            context.show(&listed, || lines(&listed.tokens))
        }
        TokenCommand::Revoke { name } => {
            let revoked: ApiToken = client
                .post(routes::AUTH_TOKENS_REVOKE, &RevokeApiToken { name })
                .await?;
            context.show(&revoked, || {
                format!("revoked {}{}", revoked.name, cluster_suffix(&revoked))
            })
        }
    }
}

fn cluster_suffix(token: &ApiToken) -> &'static str {
    if token.cluster {
        ", for the whole cluster"
    } else {
        ""
    }
}

fn lines(tokens: &[ApiToken]) -> String {
    let name_width = tokens
        .iter()
        .map(|token| token.name.len())
        .max()
        .unwrap_or(0);
    let scope_width = tokens
        .iter()
        .map(|token| token.scopes.join(",").len())
        .max()
        .unwrap_or(0);

    let line = |token: &ApiToken| {
        let expiry = match token.expires_ms {
            None => "never expires".to_owned(),
            Some(end) => format!(
                "{} {}",
                if token.expired { "expired" } else { "expires" },
                time::utc(end)
            ),
        };

        let mut limits = String::new();
        if let Some(rate) = token.rate_limit {
            limits += &format!(", {rate} requests a second");
        }
        if let Some(max_pins) = token.max_pins {
            limits += &format!(", up to {max_pins} pins");
        }
        if let Some(max_bytes) = token.max_bytes {
            limits += &format!(", up to {}", size(max_bytes));
        }

        format!(
            "{:name_width$}  {:scope_width$}  {expiry}{limits}{}",
            token.name,
            token.scopes.join(","),
            cluster_suffix(token)
        )
    };
    tokens.iter().map(line).collect::<Vec<_>>().join("\n")
}
