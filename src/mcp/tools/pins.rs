//! Tools for the pins of the node and of its cluster.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Answer, Effect, Server, Tool, ToolError,
    page::{Page, Paging, take_list},
};
use crate::{
    http::{Client, client::PinQuery},
    mcp::location,
};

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
             the cluster, it returns at once and members copy the content afterwards: list_pins \
             shows their progress.",
        )
        .with_output(&[("cid", "string")]),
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
    let mut page: Value = client.get_json("/api/v2/cluster/pins", &query).await?;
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

    if args.cluster {
        client
            .post_json::<Value>(
                "/api/v2/cluster/pins",
                &json!({"cids": cids, "name": args.name}),
            )
            .await?;
    } else {
        client
            .pin(&cids, true, args.name.as_deref(), |_, _| ())
            .await?;
    }
    Ok(found.annotate(json!({"cid": cids[0]})))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Unpin {
    /// The pin's CID
    cid: String,
    /// Remove the cluster's pin instead of this node's
    #[serde(default)]
    cluster: bool,
}

async fn unpin(Server { client, .. }: Server, args: Unpin) -> Answer {
    let cids = [args.cid];
    if args.cluster {
        client
            .post_json::<Value>("/api/v2/cluster/pins/rm", &json!({"cids": cids}))
            .await?;
    } else {
        client.unpin(&cids, true).await?;
    }
    Ok(json!({"cid": cids[0]}))
}
