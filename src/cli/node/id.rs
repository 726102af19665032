//! `id`: the identity of a node.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Shows the peer ID, addresses and protocols of a node. Without a daemon it has no addresses.
#[derive(Args, Debug)]
#[command(after_help = json_help::<IdOutput>(
    "Placeholders in a template: <id>, <aver>, <pubkey>, <addrs> and <protocols> (in Kubo, the \
option is --format).

Examples:
  ipfs-kit id
  ipfs-kit id -f '<id>'
  ipfs-kit id --format json"))]
pub(crate) struct IdArgs {
    /// Another peer; the daemon connects to it if necessary [default: this node]
    #[arg(value_name = "PEER")]
    pub peer: Option<String>,
    /// Print this text with its placeholders replaced
    #[arg(short = 'f', long, value_name = "TEXT")]
    pub template: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct IdOutput {
    /// Peer ID
    id: String,
    /// Multiaddresses on which the node listens, with its peer ID; empty without a daemon
    addresses: Vec<String>,
    /// Agent version that the node reports to peers
    agent_version: String,
    /// Supported protocols; empty without a daemon
    protocols: Vec<String>,
    /// Public key as protobuf in base64; empty for another peer whose ID does not contain it (RSA)
    public_key: String,
}

pub(crate) async fn run(args: IdArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let reply = match &args.peer {
        Some(peer) => node.client().id_of(peer).await?,
        None => node.client().id().await?,
    };
    node.close().await;

    let output = IdOutput {
        id: reply.id,
        addresses: reply.addresses,
        agent_version: reply.agent_version,
        protocols: reply.protocols,
        public_key: reply.public_key,
    };
    context.show(&output, || match &args.template {
        Some(template) => output.fill_template(template),
        None => output.text(),
    })
}

impl IdOutput {
    fn text(&self) -> String {
        let list = |items: &[String]| match items {
            [] => "  none: no daemon is running".to_owned(),
            items => items.iter().map(|item| format!("\n  {item}")).collect(),
        };
        let addresses = list(&self.addresses);
        let protocols = list(&self.protocols);
        format!(
            "peer id    {}\nversion    {}\naddresses{addresses}\nprotocols{protocols}",
            self.id, self.agent_version
        )
    }

    /// The template with its placeholders replaced.
    fn fill_template(&self, template: &str) -> String {
        let placeholders = [
            ("<id>", &self.id),
            ("<aver>", &self.agent_version),
            ("<pubkey>", &self.public_key),
            ("<addrs>", &self.addresses.join("\n")),
            ("<protocols>", &self.protocols.join("\n")),
            ("\\n", &"\n".into()),
            ("\\t", &"\t".into()),
        ];
        placeholders
            .iter()
            .fold(template.to_owned(), |text, (name, value)| {
                text.replace(name, value)
            })
    }
}
