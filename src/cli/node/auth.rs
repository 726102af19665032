//! `auth`: the tokens of the node's API.

use std::num::{NonZeroU32, NonZeroU64};

use clap::{Args, Subcommand};

use crate::{
    base::time,
    cli::{Context, Failure, Need, json_help, reach},
    config::duration,
    http::{
        Client, Scope,
        rest::auth::{ApiToken, ApiTokens, CreateApiToken, NewApiToken, RevokeApiToken},
    },
};

/// Creates, lists and revokes the tokens of this node's API, with or without a running daemon.
#[derive(Args, Debug)]
#[command(
    after_help = "Tokens are required when the API listens beyond loopback, or the setting api.auth is 'required'.
With --api-url, commands send the token in IPFS_KIT_API_TOKEN or --api-token-file.

Examples:
  ipfs-kit auth create laptop --scope read,write
  ipfs-kit auth list"
)]
pub struct AuthArgs {
    #[command(subcommand)]
    command: AuthCommand,
}

#[derive(Subcommand, Debug)]
enum AuthCommand {
    /// Create a token and print its secret, which is shown only once
    #[command(after_help = json_help::<NewApiToken>("Scopes:
  read    content, pins, metadata, status and metrics
  write   add content; change pins, metadata and the files tree
  tasks   submit, follow and cancel tasks and jobs
  admin   all of these, and tokens, keys, settings, peers and members

Examples:
  ipfs-kit auth create prometheus --scope read
  ipfs-kit auth create ci --scope read,write,tasks --ttl 30d --rate-limit 100"))]
    Create {
        /// Its name, for lists and the audit log
        name: String,
        /// Its permissions, separated by commas: read, write, tasks, admin
        #[arg(long, value_name = "SCOPES", value_delimiter = ',', required = true)]
        scope: Vec<Scope>,
        /// Its lifetime: 15m, 12h, 30d [default: unlimited]
        #[arg(long, value_name = "TIME", value_parser = seconds)]
        ttl: Option<NonZeroU64>,
        /// Most requests a second [default: the setting api.rate_limit]
        #[arg(long, value_name = "N")]
        rate_limit: Option<NonZeroU32>,
    },
    /// List the tokens, without their secrets
    #[command(alias = "ls", after_help = json_help::<ApiTokens>("Examples:
  ipfs-kit auth list"))]
    List,
    /// Revoke a token and end its open requests
    #[command(after_help = json_help::<ApiToken>("Examples:
  ipfs-kit auth revoke guest"))]
    Revoke {
        /// Its name, or its secret
        name: String,
    },
}

fn seconds(text: &str) -> Result<NonZeroU64, String> {
    let span = duration::parse(text).map_err(|error| error.to_string())?;
    NonZeroU64::new(span.as_secs()).ok_or_else(|| "a token lives for at least one second".into())
}

pub async fn run(args: AuthArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let done = call(args.command, node.client(), context).await;
    node.close().await;
    done
}

async fn call(command: AuthCommand, client: &Client, context: &Context) -> Result<(), Failure> {
    match command {
        AuthCommand::Create { name, scope, ttl, rate_limit } => {
            let request = CreateApiToken { name, scopes: scope, ttl_seconds: ttl, rate_limit };
            let created: NewApiToken = client.post_json("/api/v1/auth/tokens", &request).await?;
            context.show(&created, || created.token.clone())
        }
        AuthCommand::List => {
            let listed: ApiTokens = client.get_json("/api/v1/auth/tokens", &[]).await?;
            context.show(&listed, || lines(&listed.tokens))
        }
        AuthCommand::Revoke { name } => {
            let revoked: ApiToken = client.post_json("/api/v1/auth/tokens/revoke", &RevokeApiToken { name }).await?;
            context.show(&revoked, || format!("revoked {}", revoked.name))
        }
    }
}

fn lines(tokens: &[ApiToken]) -> String {
    let names = tokens.iter().map(|token| token.name.len()).max().unwrap_or(0);
    let scopes = tokens.iter().map(|token| token.scopes.join(",").len()).max().unwrap_or(0);
    let line = |token: &ApiToken| {
        let end = match token.expires_ms {
            None => "never expires".to_owned(),
            Some(end) => format!("{} {}", if token.expired { "expired" } else { "expires" }, time::utc(end)),
        };
        let rate = token.rate_limit.map(|rate| format!(", {rate} requests a second")).unwrap_or_default();
        format!("{:names$}  {:scopes$}  {end}{rate}", token.name, token.scopes.join(","))
    };
    tokens.iter().map(line).collect::<Vec<_>>().join("\n")
}
