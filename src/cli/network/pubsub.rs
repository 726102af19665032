//! `pubsub`: publishes and follows messages on users' own topics.

use std::{io::IsTerminal, path::PathBuf};

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{Client, route::Items, routes};
use ipfs_kit_server::http::{
    model::Strings,
    rpc::pubsub::{PubsubMessage, decode, encode},
};

use crate::cli::{
    Context, Failure, Need,
    args::Format,
    json_help,
    output::{
        self,
        follow::{self, FollowArgs},
        printable::printable,
    },
    reach,
};

/// Exchanges messages with the connected peers that subscribe to a topic. They are signed, but
/// neither secret nor stored.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit pubsub sub news --timeout 1s
  echo hello | ipfs-kit pubsub pub news")]
pub(crate) struct PubsubArgs {
    #[command(subcommand)]
    command: PubsubCommand,
}

#[derive(Subcommand, Debug)]
enum PubsubCommand {
    /// Publish a file as one message of at most 64 KiB
    #[command(after_help = json_help::<Published>("Examples:
  echo hello | ipfs-kit pubsub pub news
  ipfs-kit pubsub pub news notes.txt"))]
    Pub {
        /// The topic
        topic: String,
        /// The file; - is standard input
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// Print the messages of a topic, until Ctrl-C or until --timeout elapses
    #[command(after_help = json_help::<Received>("A pipe receives the raw messages without \
separators. JSON output has one object per line.

Examples:
  ipfs-kit pubsub sub news --timeout 1s"))]
    Sub {
        /// The topic
        topic: String,
        #[command(flatten)]
        until: FollowArgs,
    },
    /// List the topics with subscribers on this node
    #[command(after_help = json_help::<Topics>("Examples:
  ipfs-kit pubsub ls"))]
    Ls,
    /// List the connected peers that subscribe to a topic
    #[command(after_help = json_help::<Peers>("Examples:
  ipfs-kit pubsub peers news"))]
    Peers {
        /// The topic; without one, all peers that speak pubsub are listed
        topic: Option<String>,
    },
}

#[derive(Serialize, JsonSchema)]
struct Published {
    /// The topic of the message
    topic: String,
}

#[derive(Serialize, JsonSchema)]
struct Received {
    /// Peer ID of the message's author
    from: String,
    /// The payload in base64
    data: String,
    /// The payload, if it is UTF-8
    text: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Topics {
    /// The topics, sorted
    topics: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct Peers {
    /// Peer IDs, sorted
    peers: Vec<String>,
}

pub(crate) async fn run(args: PubsubArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client();

    match args.command {
        PubsubCommand::Pub { topic, file } => {
            if file.as_os_str() != "-" && !file.exists() {
                return Err(Failure::new(format!(
                    "file {} not found; to publish text, pipe it in: \
                     `echo TEXT | ipfs-kit pubsub pub TOPIC`",
                    file.display()
                )));
            }

            context.note_stdin(std::slice::from_ref(&file));
            client.pubsub_publish(&topic, file).await?;
            context.show(&Published { topic }, String::new)
        }
        PubsubCommand::Sub { topic, until } => {
            until
                .follow(context, subscribe(client, &topic, context), async |lines| {
                    print_next(lines, context).await
                })
                .await
        }
        PubsubCommand::Ls => {
            let listed: Strings = client.call(routes::PUBSUB_LS, &[]).await?;

            let topics = listed
                .strings
                .iter()
                .map(|topic| Ok(String::from_utf8_lossy(&decode_field(topic)?).into_owned()));
            let output = Topics {
                topics: topics.collect::<Result<_, Failure>>()?,
            };
            context.show(&output, || {
                output
                    .topics
                    .iter()
                    .map(|topic| printable(topic) + "\n")
                    .collect()
            })
        }
        PubsubCommand::Peers { topic } => {
            let topic = encode(topic.unwrap_or_default());
            let listed: Strings = client
                .call(routes::PUBSUB_PEERS, &[("arg", &topic)])
                .await?;

            let output = Peers {
                peers: listed.strings,
            };
            context.show(&output, || output.peers.join("\n"))
        }
    }
}

fn decode_field(multibase: &str) -> Result<Vec<u8>, Failure> {
    decode(multibase)
        .ok_or_else(|| Failure::new("invalid reply from the daemon: expected base64url"))
}

async fn subscribe(
    client: &Client,
    topic: &str,
    context: &Context,
) -> Result<Items<PubsubMessage>, Failure> {
    let reply = client
        .clone()
        .with_timeout(None)
        .call(routes::PUBSUB_SUB, &[("arg", &encode(topic))])
        .await?;
    context.note("waiting for messages");
    Ok(reply)
}

async fn print_next(lines: &mut Items<PubsubMessage>, context: &Context) -> Result<(), Failure> {
    let message: PubsubMessage = lines
        .next()
        .await?
        .ok_or_else(|| Failure::new("the daemon closed the stream"))?;
    let data = decode_field(&message.data)?;
    if context.common.format == Format::Text && !std::io::stdout().is_terminal() {
        return output::write(&data).and_then(|()| output::flush());
    }

    let text = str::from_utf8(&data).ok().map(Into::into);
    let output = Received {
        from: message.from,
        data: data_encoding::BASE64.encode(&data),
        text,
    };
    follow::show(context, &output, || {
        String::from_utf8_lossy(&data)
            .lines()
            .map(|line| printable(line) + "\n")
            .collect()
    })
}
