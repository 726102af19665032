//! Finds the node that a command calls: the daemon at `--api-url`, the repo's daemon, or a node
//! opened in this process.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use ipfs_kit_client::{Client, ClientError};
use ipfs_kit_config::{repo, service, variables};
use ipfs_kit_node::Node;
use ipfs_kit_server::http::access::{read_token, redact};
use ipfs_kit_worker::Programs;

use super::{
    missing_repo,
    output::{Context, Failure, waiting::Watch},
};

const TOKEN_VARIABLE: &str = "IPFS_KIT_API_TOKEN";
const TOKEN_FILE_VARIABLE: &str = "IPFS_KIT_API_TOKEN_FILE";
const CA_FILE_VARIABLE: &str = "IPFS_KIT_API_CA_FILE";

/// The access to a node that a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// The repo, through the daemon when one runs. The command checks or changes what is there, or
    /// uses the node's identity, so it fails if a repo that the user has named is missing.
    Repo,
    /// Like `Repo`, only to read. A missing repo reads as an empty one.
    Read,
    /// Like `Repo`, to store something. A missing repo is created.
    Write,
    /// The network, which only a daemon has.
    Daemon,
    /// Like `Write`, with the task handlers loaded.
    Handlers,
}

/// A client for the node, and the node itself if it runs in this process.
pub(super) struct NodeAccess {
    client: Client,
    opened: Option<Node>,
    /// Shows what the command waits for.
    _watch: Option<Watch>,
    /// The folder of an empty repo that stands in for a missing one.
    _stand_in: Option<TempDir>,
}

impl NodeAccess {
    /// The client of the node.
    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Access to a daemon, which may fetch from the network.
    fn remote(client: Client, context: &Context) -> NodeAccess {
        let (client, watch) = Watch::begin(context, with_global_options(client, context));
        NodeAccess {
            client,
            opened: None,
            _watch: watch,
            _stand_in: None,
        }
    }

    /// Stops the node if it was opened for this command.
    pub(super) async fn close(self) {
        if let Some(node) = self.opened {
            node.stop().await;
        }
    }
}

/// The address of `--api-url`, else of its variable, which `--repo` overrides too.
pub(super) fn named_api(context: &Context) -> Option<String> {
    let by_variable = variables::get(repo::API_VARIABLE).filter(|_| context.common.repo.is_none());
    context.common.api_url.clone().or(by_variable)
}

/// Finds a daemon, or opens the repo in this process.
pub(super) async fn node(context: &Context, need: Need) -> Result<NodeAccess, Failure> {
    // Report invalid settings before any other error.
    context.settings()?;

    if let Some(url) = named_api(context) {
        let client = with_credentials(Client::connect(&url)?, context)?;
        info!(%url, "using the node of --api-url or its variable");
        return Ok(NodeAccess::remote(client, context));
    }

    let folder = context.repo()?;
    if let Some(client) = daemon_on(&folder).await? {
        info!(repo = %folder.display(), "using the daemon of the repo");
        return Ok(NodeAccess::remote(
            with_token_of_flag(client, context)?,
            context,
        ));
    }

    // The service creates its repo itself, as its own user.
    let is_missing = missing_repo::is_missing(&folder);
    let needs_service = is_missing || matches!(need, Need::Daemon | Need::Handlers);
    if needs_service && folder == Path::new(service::REPO) {
        return Err(Failure::new(
            "the service is not running; start it with `sudo systemctl start ipfs-kit`",
        ));
    }
    if need == Need::Daemon || is_missing {
        context.note_service();
    }
    if need == Need::Daemon {
        return Err(Failure::new(format!(
            "no daemon is running on the repo {0}; start one with `ipfs-kit --repo {0} daemon`, \
             or pass `--api-url`",
            folder.display()
        )));
    }

    let stand_in = if is_missing {
        missing_repo::prepare(context, need, &folder)?
    } else {
        None
    };
    open_in_process(context, need, folder, stand_in).await
}

/// Starts an offline node on the repo in `folder`, or on its stand-in.
async fn open_in_process(
    context: &Context,
    need: Need,
    folder: PathBuf,
    stand_in: Option<TempDir>,
) -> Result<NodeAccess, Failure> {
    let folder = stand_in
        .as_ref()
        .map_or(folder, |empty| empty.path().into());
    info!(repo = %folder.display(), "no daemon is running; opening the repo in this process");

    let settings = context.settings()?;
    let config = settings.config(&folder)?;
    let connectivity = settings.connectivity(&config)?;
    let mut builder = Node::builder()
        .tiers(settings.tiers(&config))
        .config(config)
        .connectivity(connectivity)
        .names(settings.names()?);
    // Without handlers, a node has no list of jobs to read.
    if need == Need::Handlers || stand_in.is_some() {
        builder = builder.task_programs(Programs::new(settings, context.search(), folder)?);
    }
    let opened = builder
        .settings_search(context.search())
        .offline()
        .start()
        .await?;

    // Without a network there is nothing to wait for.
    let client = with_token_of_flag(Client::in_process(opened.clone()), context)?;
    Ok(NodeAccess {
        client: with_global_options(client, context),
        opened: Some(opened),
        _watch: None,
        _stand_in: stand_in,
    })
}

/// The client of the repo's own node. It needs no token, so the variables do not count, but
/// `--api-token-file` limits it to that token's scopes.
fn with_token_of_flag(client: Client, context: &Context) -> Result<Client, Failure> {
    match context.common.api_token_file {
        Some(_) => with_credentials(client, context),
        None => Ok(client),
    }
}

/// The client with the token and the certificates for `--api-url`.
fn with_credentials(mut client: Client, context: &Context) -> Result<Client, Failure> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    if let Some(file) = context
        .common
        .api_ca_file
        .clone()
        .or_else(|| variable(CA_FILE_VARIABLE).map(PathBuf::from))
    {
        client = client.with_ca_file(file)?;
    }

    let file_by_variable = variable(TOKEN_FILE_VARIABLE).map(PathBuf::from);
    let (source, token) = match (
        &context.common.api_token_file,
        variable(TOKEN_VARIABLE),
        &file_by_variable,
    ) {
        (Some(file), ..) | (None, None, Some(file)) => {
            (redact(&file.to_string_lossy()), read_token(file))
        }
        (None, Some(token), _) => (
            TOKEN_VARIABLE.to_owned(),
            Ok(token.to_string_lossy().into_owned()),
        ),
        (None, None, None) => return Ok(client),
    };

    let token = token.map_err(|error| {
        Failure::new(format!("failed to read the token file {source}: {error}"))
    })?;
    client
        .with_token(&token)
        .map_err(|error| Failure::new(format!("{source}: {error}")))
}

/// The client with the global options.
fn with_global_options(client: Client, context: &Context) -> Client {
    let mut client = client.with_timeout(context.timeout());
    if context.common.offline {
        client = client.offline();
    }
    match &context.common.cid_base {
        Some(base) => client.with_cid_base(base),
        None => client,
    }
}

/// The daemon at the repo's socket, or at the address in its `api` file; the files of a killed
/// daemon are ignored.
async fn daemon_on(folder: &Path) -> Result<Option<Client>, Failure> {
    let file = repo::api_file(folder);
    let address = match std::fs::read_to_string(&file) {
        Ok(address) => address,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(ClientError::file(&file, &e).into()),
    };

    let socket = repo::api_socket(folder);
    let client = if socket.exists() {
        Client::connect_socket(&socket)
    } else {
        Client::connect(&address)
    };
    let Ok(client) = client else { return Ok(None) };
    Ok(client.serves(folder).await.then_some(client))
}
