//! `pin remote`: pins at other pinning services.

use std::io::Read;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{Client, routes};
use ipfs_kit_node::pinning::wire::STATUSES;
use ipfs_kit_server::http::rpc::pin_remote::{RemotePin, RemoteService};

use crate::cli::{
    Context, Failure, Item, Listing, Need, json_help, output::printable::printable, reach,
    tasks::task::with_waiting_line,
};

const MAX_KEY_FILE_BYTES: u64 = 64 * 1024;

/// The subcommands of `pin remote`.
#[derive(Subcommand, Debug)]
pub(crate) enum RemoteCommand {
    /// Pin content at a service, and wait until it is pinned
    #[command(after_help = json_help::<Pin>("The service fetches the content, so a daemon that \
has it must be running.

Examples:
  ipfs-kit pin remote add --service backup --name photos CID"))]
    Add {
        /// The content to pin
        #[arg(value_name = "CID[/PATH]")]
        path: String,
        /// Name of the service
        #[arg(long)]
        service: String,
        /// A name for the pin
        #[arg(long)]
        name: Option<String>,
        /// Return without waiting until the content is pinned
        #[arg(long, alias = "background")]
        no_wait: bool,
    },
    /// List the pins at a service, the newest first
    #[command(after_help = json_help::<Listing<Pin>>("Examples:
  ipfs-kit pin remote ls --service backup --status queued,pinning,failed"))]
    Ls(Selection),
    /// Remove the pins at a service that `ls` lists with the same options
    #[command(after_help = json_help::<Listing<Pin>>("Examples:
  ipfs-kit pin remote rm --service backup --name photos"))]
    Rm {
        #[command(flatten)]
        selection: Selection,
        /// Allow removing more than one pin
        #[arg(long)]
        force: bool,
    },
    /// Add, list and remove services
    #[command(
        subcommand,
        after_help = "Examples:
  ipfs-kit pin remote service ls"
    )]
    Service(ServiceCommand),
}

#[derive(Args, Debug)]
pub(crate) struct Selection {
    /// Name of the service
    #[arg(long)]
    service: String,
    /// Only pins with exactly this name
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Only pins of these CIDs, up to 10
    #[arg(long, value_delimiter = ',')]
    cid: Vec<String>,
    /// Only pins in these states
    #[arg(long, value_delimiter = ',', value_parser = STATUSES, default_value = "pinned")]
    status: Vec<String>,
}

impl Selection {
    fn query(&self) -> Vec<(&'static str, &str)> {
        let lists = [
            ("name", self.name.as_slice()),
            ("cid", &self.cid),
            ("status", &self.status),
        ];
        let pairs = lists
            .into_iter()
            .flat_map(|(name, values)| values.iter().map(move |value| (name, value.as_str())));
        pairs.chain([("service", self.service.as_str())]).collect()
    }
}

#[derive(Subcommand, Debug)]
pub(crate) enum ServiceCommand {
    /// Store the endpoint and the key of a service
    #[command(after_help = json_help::<ServiceName>("Examples:
  echo secret | ipfs-kit pin remote service add backup https://pins.example/pinning"))]
    Add {
        /// A name for the service
        service: String,
        /// URL of the service, without /pins
        endpoint: String,
        /// Access token for the service [default: standard input]
        key: Option<String>,
    },
    /// List the services
    #[command(after_help = json_help::<Listing<Service>>("Examples:
  ipfs-kit pin remote service ls --stat"))]
    Ls {
        /// Query each service for its numbers of queued/pinning/pinned/failed pins
        #[arg(long)]
        stat: bool,
    },
    /// Remove a service from this node; the service keeps its pins
    #[command(after_help = json_help::<ServiceName>("Examples:
  ipfs-kit pin remote service rm backup"))]
    Rm {
        /// Name of the service
        service: String,
    },
}

#[derive(Serialize, JsonSchema)]
struct Pin {
    /// CID of the pin
    cid: String,
    /// `queued`, `pinning`, `pinned` or `failed`
    status: String,
    /// Name of the pin; empty if it has none
    name: String,
}

impl Pin {
    fn of(RemotePin { cid, status, name }: RemotePin) -> Pin {
        Pin { cid, status, name }
    }

    fn cells(&self) -> [String; 3] {
        [&self.cid, &self.status, &self.name].map(|text| printable(text))
    }
}

impl Item for Pin {
    const LIST: &'static str = "pins";
}

#[derive(Serialize, JsonSchema)]
struct ServiceName {
    /// Name of the service
    service: String,
}

#[derive(Serialize, JsonSchema)]
struct Service {
    /// Name of the service
    service: String,
    /// URL of the service
    endpoint: String,
    /// With --stat, the numbers of queued, pinning, pinned and failed pins
    pins: Option<Vec<u64>>,
    /// With --stat, why the service could not be queried
    error: Option<String>,
}

impl Service {
    fn of(remote: RemoteService) -> Service {
        let (count, error) = match remote.stat {
            Some(stat) => (stat.pin_count, stat.error),
            None => (None, None),
        };
        let pins = count.map(|count| vec![count.queued, count.pinning, count.pinned, count.failed]);

        Service {
            service: remote.service,
            endpoint: remote.api_endpoint,
            pins,
            error,
        }
    }

    fn text(&self) -> String {
        let mut words = vec![self.service.clone(), self.endpoint.clone()];
        if let Some(counts) = &self.pins {
            words.push(Vec::from_iter(counts.iter().map(u64::to_string)).join("/"));
        }
        if let Some(error) = &self.error {
            words.push(format!("invalid: {error}"));
        }
        printable(&words.join(" "))
    }
}

impl Item for Service {
    const LIST: &'static str = "services";
}

pub(super) async fn run(command: RemoteCommand, context: &Context) -> Result<(), Failure> {
    let need = match command {
        RemoteCommand::Service(ServiceCommand::Add { .. }) => Need::Write,
        RemoteCommand::Service(ServiceCommand::Ls { .. }) => Need::Read,
        _ => Need::Repo,
    };
    if let RemoteCommand::Service(ServiceCommand::Add { key: Some(key), .. }) = &command {
        crate::cli::hide_secret(key);
    }
    let node = reach::node(context, need).await?;
    // No timeout by default: a service may take hours to pin, and the node limits each of its own
    // calls.
    let client = &node.client().clone().with_timeout(context.timeout_or(None));

    let result = match command {
        RemoteCommand::Add {
            path,
            service,
            name,
            no_wait,
        } => {
            let mut query = vec![("arg", path.as_str()), ("service", &service)];
            query.extend(name.as_deref().map(|name| ("name", name)));
            if no_wait {
                query.push(("background", "true"));
            }
            add(client, context, &query).await
        }
        RemoteCommand::Ls(selection) => list(client, context, &selection).await,
        RemoteCommand::Rm { selection, force } => remove(client, context, &selection, force).await,
        RemoteCommand::Service(command) => service(client, context, command).await,
    };

    node.close().await;
    result
}

async fn add(
    client: &Client,
    context: &Context,
    query: &[(&'static str, &str)],
) -> Result<(), Failure> {
    let reply = with_waiting_line(
        context,
        "the service",
        client.call(routes::PIN_REMOTE_ADD, query),
    )
    .await?;

    let pin = Pin::of(reply);
    let [cid, status, name] = pin.cells();
    context.show(&pin, || {
        format!("CID:    {cid}\nName:   {name}\nStatus: {status}")
    })
}

async fn list(client: &Client, context: &Context, selection: &Selection) -> Result<(), Failure> {
    let mut pins = client
        .call(routes::PIN_REMOTE_LS, &selection.query())
        .await?;

    let mut listing = Listing::new(context);
    while let Some(pin) = pins.next().await?.map(Pin::of) {
        listing.item(&pin, || pin.cells().join("\t"))?;
    }
    listing.end()
}

/// Removes the selected pins. They are listed first, because Kubo's route does not report what it
/// removed.
async fn remove(
    client: &Client,
    context: &Context,
    selection: &Selection,
    force: bool,
) -> Result<(), Failure> {
    let mut query = selection.query();
    let mut removed = Vec::new();
    let mut pins = client.call(routes::PIN_REMOTE_LS, &query).await?;
    while let Some(pin) = pins.next().await? {
        removed.push(Pin::of(pin));
    }

    if removed.is_empty() {
        context.note(
            "no pin matches; to include unfinished pins, pass `--status queued,pinning,failed`",
        );
    } else {
        if force {
            query.push(("force", "true"));
        }
        client.call(routes::PIN_REMOTE_RM, &query).await?;
    }

    let mut listing = Listing::new(context);
    for pin in &removed {
        listing.item(pin, || format!("unpinned {}", printable(&pin.cid)))?;
    }
    listing.end()
}

async fn service(
    client: &Client,
    context: &Context,
    command: ServiceCommand,
) -> Result<(), Failure> {
    let (verb, service) = match command {
        ServiceCommand::Add {
            service,
            endpoint,
            key,
        } => {
            let key = key.map_or_else(|| read_key(context), Ok)?;
            let query = [
                ("arg", service.as_str()),
                ("arg", &endpoint),
                ("arg", key.trim()),
            ];
            client.call(routes::PIN_REMOTE_SERVICE_ADD, &query).await?;
            ("added", service)
        }
        ServiceCommand::Rm { service } => {
            client
                .call(routes::PIN_REMOTE_SERVICE_RM, &[("arg", &service)])
                .await?;
            ("removed", service)
        }
        ServiceCommand::Ls { stat } => {
            let reply = client
                .call(
                    routes::PIN_REMOTE_SERVICE_LS,
                    &[("stat", &stat.to_string())],
                )
                .await?;
            let services = reply.remote_services;

            let mut listing = Listing::new(context);
            for service in services.into_iter().map(Service::of) {
                listing.item(&service, || service.text())?;
            }
            return listing.end();
        }
    };

    let output = ServiceName { service };
    context.show(&output, || format!("{verb} {}", output.service))
}

fn read_key(context: &Context) -> Result<String, Failure> {
    context.note_stdin(&["-".into()]);
    let mut bytes = Vec::new();
    let read = std::io::stdin()
        .take(MAX_KEY_FILE_BYTES)
        .read_to_end(&mut bytes);
    read.map_err(|error| {
        Failure::new(format!(
            "failed to read the key from standard input: {error}"
        ))
    })?;
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned())
}
