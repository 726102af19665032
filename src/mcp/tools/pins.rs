//! Tools for the pins of the node and of its cluster.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use ipfs_kit_client::{Client, PinQuery, routes};
use ipfs_kit_server::http::rest::{
    cluster_pins::PinsRequest,
    pin_changes::{AddRequest, RemoveRequest},
};

use super::{
    Answer, Effect, Server, Tool, ToolError,
    page::{Page, Paging, take_list},
};
use crate::mcp::location;

/// How long a pin in the cluster waits for its copies, in milliseconds. Assistants end longer calls.
const COPIES_WAIT_MS: &str = "20000";

pub(super) fn tools() -> Vec<Tool> {
    vec![
        Tool::new(
            "list_pins",
            Effect::Reads,
            list,
            "List the pins of this node, or those of the cluster with the number of their \
             complete copies.",
        )
        .with_output(&[("pins", "array"), ("next", "string?")]),
        Tool::new(
            "pin",
            Effect::Adds,
            pin,
            "Pin content, so that it is kept. On this node, the call waits for the download. In \
             the cluster, it waits briefly for the members' copies. If `copied` is false, the \
             content is not safe yet: list_pins shows the progress.",
        )
        .with_output(&[("cid", "string"), ("copied", "boolean")]),
        Tool::new(
            "unpin",
            Effect::Removes,
            unpin,
            "Remove a pin. Garbage collection may then delete the last copy of its content.",
        )
        .with_output(&[("cid", "string")]),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct List {
    /// The cluster's pins instead of this node's
    #[serde(default)]
    cluster: bool,
    /// Only pins whose names contain this text; with `cluster`, whose names begin with it
    name: Option<String>,
    #[serde(flatten)]
    paging: Paging,
}

async fn list(Server { client, .. }: Server, args: List) -> Answer {
    if !args.cluster {
        return Ok(of_node(&client, args.name, &args.paging)
            .await?
            .answer("pins"));
    }

    let limit = args.paging.limit().to_string();
    let name = args.name.map(|name| name + "*");
    let query = args.paging.query(&limit, &[("name", name.as_deref())]);
    let mut page: Value = client
        .call(routes::CLUSTER_PINS.read_as::<Value>(), &query)
        .await?;
    Ok(json!({"pins": take_list(&mut page, "pins"), "next": page["next"]}))
}

/// One page of the node's own recursive pins.
pub(in crate::mcp) async fn of_node(
    client: &Client,
    name: Option<String>,
    paging: &Paging,
) -> Result<Page, ToolError> {
    let query = PinQuery {
        kind: "recursive".into(),
        paths: Vec::new(),
        names: true,
        name,
    };

    let mut page = Page::new(paging)?;
    let mut pins = client.pins(&query).await?;
    while let Some(pin) = pins.next::<Value>().await? {
        if !page.push(json!({"cid": pin["Cid"], "name": pin["Name"]})) {
            break;
        }
    }
    Ok(page)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Pin {
    /// A CID, a path, or dataset:NAME@VERSION
    path: String,
    /// A name to find the pin by
    name: Option<String>,
    /// Keep copies on several members of the cluster instead of one on this node
    #[serde(default)]
    cluster: bool,
}

async fn pin(Server { client, .. }: Server, args: Pin) -> Answer {
    let found = location::find(&client, &args.path).await?;
    let cids = [found.stat.cid.clone()];

    let mut copied = true;
    if args.cluster {
        let request = AddRequest {
            pins: pins_request(&cids),
            name: args.name,
            ..AddRequest::default()
        };
        client.post(routes::CLUSTER_PINS_ADD, &request).await?;

        let query = [("cid", cids[0].as_str()), ("wait_ms", COPIES_WAIT_MS)];
        let status: Value = client
            .call(routes::CLUSTER_PINS_STATUS.read_as::<Value>(), &query)
            .await?;
        copied = status["copied"] == true;
    } else {
        client
            .pin(&cids, true, args.name.as_deref(), |_, _| ())
            .await?;
    }
    Ok(found.annotate(json!({"cid": cids[0], "copied": copied})))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Unpin {
    /// The pin's CID
    cid: String,
    /// With `cluster`, the name of the pin; needed for a pin that someone else made
    name: Option<String>,
    /// Remove the cluster's pin instead of this node's
    #[serde(default)]
    cluster: bool,
}

async fn unpin(Server { client, .. }: Server, args: Unpin) -> Answer {
    let cids = [args.cid];
    if args.cluster {
        let request = RemoveRequest {
            pins: pins_request(&cids),
            name: args.name,
            ..RemoveRequest::default()
        };
        client.post(routes::CLUSTER_PINS_RM, &request).await?;
    } else {
        client.unpin(&cids, true).await?;
    }
    Ok(json!({"cid": cids[0]}))
}

fn pins_request(cids: &[String]) -> PinsRequest {
    PinsRequest {
        cids: cids.to_vec(),
        ..PinsRequest::default()
    }
}
