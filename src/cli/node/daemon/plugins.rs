//! Starts the plugins of the settings file, with the API's address and a source of tokens.

use std::path::Path;

use ipfs_kit_base::Multiaddr;
use ipfs_kit_config::{PluginSpec, repo};
use ipfs_kit_node::{
    Node,
    plugins::{Credential, Host, Plugins},
};
use ipfs_kit_server::http::{Scope, access::Tokens};

use crate::cli::{Context, Failure};

pub(super) fn start(node: &Node, api: &Multiaddr, context: &Context) -> Result<(), Failure> {
    let settings = context.settings()?;
    let Some(file) = &settings.file else {
        return Ok(());
    };
    if settings.plugins.is_empty() {
        return Ok(());
    }

    // An API with TLS or beyond loopback has a socket.
    let socket = repo::api_socket(node.repo().dir()).canonicalize();
    let tokens = Tokens::of(node.repo().dir());
    let issue = move |plugin: &PluginSpec| -> Result<Credential, String> {
        let scopes: Vec<Scope> = plugin
            .scopes()
            .iter()
            .map(|scope| scope.parse())
            .collect::<Result<_, &str>>()?;
        let token = tokens.temporary(format!("plugin:{}", plugin.name), &scopes);
        Ok(Credential {
            secret: token.secret().to_owned(),
            _guard: Box::new(token),
        })
    };

    let host = Host {
        api_url: socket.map_or_else(
            |_| api.to_string(),
            |socket| format!("unix:{}", socket.display()),
        ),
        folder: std::path::absolute(file)?
            .parent()
            .unwrap_or(Path::new("/"))
            .to_owned(),
        events: node.events()?.clone(),
        issue: Box::new(issue),
    };
    node.plugins()
        .get_or_init(|| Plugins::start(&settings.plugins, host, node.tasks()));
    Ok(())
}
