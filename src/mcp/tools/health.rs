//! The tool that shows the state of the node and its cluster.

use ipfs_kit_client::routes;

use serde_json::{Value, json};

use super::{
    Answer, Effect, Server, Tool,
    page::{Page, Paging, take_list},
};

const MAX_WARNINGS: usize = 50;

pub(super) fn tools() -> Vec<Tool> {
    vec![
        Tool::new(
            "cluster_health",
            Effect::Reads,
            health,
            "Show this node and, if it is a member, its cluster: whether it is healthy, the \
             leader, warnings that say what is wrong, and a page of the members.",
        )
        .with_output(&[
            ("node", "object"),
            ("cluster", "object?"),
            ("members", "array"),
            ("next", "string?"),
        ]),
    ]
}

async fn health(Server { client, .. }: Server, paging: Paging) -> Answer {
    let node: Value = client.call(routes::STATUS.read_as::<Value>(), &[]).await?;
    let keys = [
        "id",
        "agent_version",
        "role",
        "uptime",
        "peers",
        "blocks",
        "block_bytes",
    ];
    let node: Value = keys
        .into_iter()
        .map(|key| (key, node[key].clone()))
        .collect();
    if node["role"].is_null() {
        return Ok(json!({"node": node, "cluster": null}));
    }

    let mut cluster: Value = client
        .call(routes::CLUSTER_STATUS.read_as::<Value>(), &[])
        .await?;
    let mut members = take_list(&mut cluster, "members");
    for member in &mut members {
        // Addresses are left out to keep the answer short.
        take_list(member, "addresses");
    }
    let warnings = take_list(&mut cluster, "warnings");

    let page = Page::new(&paging)?.fill(members);
    let cluster = json!({
        "healthy": cluster["healthy"],
        "leader": cluster["leader"],
        "warning_count": warnings.len(),
        "warnings": warnings[..warnings.len().min(MAX_WARNINGS)],
    });
    Ok(json!({"node": node, "cluster": cluster, "members": page.items, "next": page.next}))
}
