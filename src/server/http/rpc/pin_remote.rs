//! `/api/v0/pin/remote`: pins at other pinning services.

use axum::{Json, extract::State, response::Response};
use futures::{
    TryStreamExt,
    future::{join_all, try_join_all},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::id_text;
use ipfs_kit_node::{
    Node,
    pinning::{
        remote::{Remote, Selection, Services},
        wire::{MAX_ADDRS, Pin, PinStatus, RequestStatus},
    },
};

use crate::http::{HttpError, Route, Scope, params::Params, paths, pinning::query, reply};

/// A pin at a service.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RemotePin {
    pub status: String,
    pub cid: String,
    pub name: String,
}

impl From<PinStatus> for RemotePin {
    fn from(PinStatus { status, pin, .. }: PinStatus) -> Self {
        RemotePin {
            status,
            cid: pin.cid,
            name: pin.name.unwrap_or_default(),
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RemoteServices {
    pub remote_services: Vec<RemoteService>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RemoteService {
    pub service: String,
    pub api_endpoint: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stat: Option<ServiceStat>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceStat {
    /// `valid` or `invalid`.
    pub status: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pin_count: Option<PinCount>,
    /// Why the service is invalid; not in Kubo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PinCount {
    pub queued: u64,
    pub pinning: u64,
    pub pinned: u64,
    pub failed: u64,
}

pub(super) fn rows() -> Vec<Route> {
    let at_service = |route: Route| {
        route
            .text("service", "The name of the service")
            .required()
            .text("name", "The pin's name")
    };
    let selecting = |route: Route| {
        at_service(route)
            .text("cid", "Up to 10 CIDs, separated by commas")
            .text(
                "status",
                "`queued`, `pinning`, `pinned` (the default) or `failed`, separated by commas",
            )
    };

    vec![
        at_service(Route::post(
            "/api/v0/pin/remote/add",
            Scope::Write,
            "Pin at a remote service",
            add,
        ))
        .arg("A CID or path")
        .flag("background", "Reply without waiting until it is pinned"),
        selecting(Route::post(
            "/api/v0/pin/remote/ls",
            Scope::Read,
            "List the pins at a remote service",
            list,
        ))
        .or(Scope::Write)
        .lines::<RemotePin>(),
        selecting(Route::post(
            "/api/v0/pin/remote/rm",
            Scope::Write,
            "Remove pins at a remote service",
            remove,
        ))
        .flag("force", "Allow more than one"),
        Route::post(
            "/api/v0/pin/remote/service/add",
            Scope::Admin,
            "Add a remote pinning service",
            add_service,
        )
        .args("The service's name, endpoint and key")
        .secret_args(),
        Route::post(
            "/api/v0/pin/remote/service/ls",
            Scope::Read,
            "List the remote pinning services",
            list_services,
        )
        .flag("stat", "Ask each service for its pin counts"),
        Route::post(
            "/api/v0/pin/remote/service/rm",
            Scope::Admin,
            "Forget a remote pinning service",
            remove_service,
        )
        .arg("The service's name"),
    ]
}

fn remote(node: &Node, params: &Params) -> Result<Remote, HttpError> {
    let name = params
        .text("service")
        .ok_or_else(|| HttpError::invalid("a service name must be passed"))?;
    Ok(Services::of(node.repo().dir()).get(name)?)
}

async fn selection(node: &Node, params: &Params) -> Result<Selection, HttpError> {
    if params.args().next().is_some() {
        return Err(HttpError::usage(
            "unexpected argument; select pins with `cid` or `name`",
        ));
    }

    let mut texts = Vec::from_iter(query::cid_texts(params)?.map(str::to_owned));
    paths::replace_references(node, texts.iter_mut().collect()).await?;
    let cids = texts.iter().map(|text| ipfs_kit_base::cid::parse(text));
    Ok(Selection {
        name: params.text("name").map(str::to_owned),
        cids: cids.collect::<Result<_, _>>()?,
        statuses: query::statuses(params)?,
    })
}

async fn add(State(node): State<Node>, params: Params) -> Result<Json<RemotePin>, HttpError> {
    let remote = remote(&node, &params)?;
    let waits = params.flag("background")? != Some(true);
    let params = params.resolved(&node).await?;
    let cid = super::content(&node, &params)?
        .resolve_path(&params.path()?)
        .await?
        .cid;

    let mut pin = Pin {
        cid: cid.to_string(),
        name: params.text("name").map(str::to_owned),
        ..Pin::default()
    };
    if let Ok(pinning) = node.pinning()
        && node.repo().blocks().has(&cid).await?
    {
        pin.origins = pinning
            .addresses()
            .iter()
            .map(ToString::to_string)
            .collect();
    }

    let status = remote.add(&pin).await?;
    if let Ok(online) = node.online() {
        // The operator chose the service, so its public addresses are dialled in any profile.
        let delegates = status
            .delegates
            .iter()
            .take(MAX_ADDRS)
            .filter_map(|text| id_text::decode(text).ok())
            .collect();
        online.net.peers().connect_all_public(delegates).await;
    }

    let status = if waits {
        remote.wait(status).await?
    } else {
        status
    };
    Ok(Json(status.into()))
}

async fn list(State(node): State<Node>, params: Params) -> Result<Response, HttpError> {
    let pins = remote(&node, &params)?.list(selection(&node, &params).await?);
    reply::lines(params.trailers, pins.map_ok(RemotePin::from).err_into()).await
}

async fn remove(State(node): State<Node>, params: Params) -> Result<(), HttpError> {
    let remote = remote(&node, &params)?;
    let force = params.flag("force")? == Some(true);

    let mut pins = remote.list(selection(&node, &params).await?);
    while let Some(pin) = pins.try_next().await? {
        if !force && pins.try_next().await?.is_some() {
            return Err(HttpError::invalid(
                "multiple remote pins match; add `--force` to remove them all",
            ));
        }
        remote.remove(&pin.requestid).await?;
    }
    Ok(())
}

async fn add_service(State(node): State<Node>, params: Params) -> Result<(), HttpError> {
    let [name, endpoint, key] = Vec::from_iter(params.args())[..] else {
        return Err(HttpError::usage(
            "expected three arguments: the service's name, endpoint and key",
        ));
    };
    Ok(Services::of(node.repo().dir())
        .add(name, endpoint, key)
        .await?)
}

async fn remove_service(State(node): State<Node>, params: Params) -> Result<(), HttpError> {
    Ok(Services::of(node.repo().dir())
        .remove(params.arg("service")?.into())
        .await?)
}

async fn list_services(
    State(node): State<Node>,
    params: Params,
) -> Result<Json<RemoteServices>, HttpError> {
    let with_stat = params.flag("stat")? == Some(true);
    let services = Services::of(node.repo().dir())
        .all()?
        .into_iter()
        .map(|remote| async move {
            let stat = if with_stat {
                Some(stat(&remote).await)
            } else {
                None
            };
            RemoteService {
                service: remote.name,
                api_endpoint: remote.endpoint,
                stat,
            }
        });
    Ok(Json(RemoteServices {
        remote_services: join_all(services).await,
    }))
}

async fn stat(remote: &Remote) -> ServiceStat {
    let selections = RequestStatus::ALL.map(|status| Selection {
        name: None,
        cids: Vec::new(),
        statuses: vec![status],
    });

    match try_join_all(selections.iter().map(|selection| remote.count(selection))).await {
        Ok(counts) => {
            let count = PinCount {
                queued: counts[0],
                pinning: counts[1],
                pinned: counts[2],
                failed: counts[3],
            };
            ServiceStat {
                status: "valid".into(),
                pin_count: Some(count),
                error: None,
            }
        }
        Err(error) => ServiceStat {
            status: "invalid".into(),
            pin_count: None,
            error: Some(error.to_string()),
        },
    }
}
