//! `name/*`: publishes and resolves names, and reads and stores their records.

use axum::{
    Json,
    extract::State,
    http::{HeaderValue, header},
    response::Response,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use url::{Host, Url};

use ipfs_kit_base::{Kind, PeerId, time};
use ipfs_kit_config::duration;
use ipfs_kit_datasets::is_reference;
use ipfs_kit_ipfs::names::{ContentPath, Name, NameError, PublishOptions, Published, Record, Root};
use ipfs_kit_node::Node;

use super::{
    content,
    form::{Args, Form},
    key::{self, IdText},
};
use crate::http::{
    HttpError, Route, Scope,
    model::dag::PathReply,
    params::Params,
    reply::{self, StreamType},
};

const RECORD_TYPE: &str = "application/vnd.ipfs.ipns-record";

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/name/publish",
            Scope::Admin,
            "Point the name of a key to a path",
            publish,
        )
        .arg("The path")
        .text("key", "Name or ID of the key; by default self")
        .flag(
            "resolve",
            "Check first that the path exists; by default true",
        )
        .duration("lifetime", "How long the record is valid; by default 48h")
        .duration("ttl", "How long resolvers cache the record; by default 5m")
        .number(
            "sequence",
            "The record's sequence number, above the current one",
        )
        .flag("v1compat", "Add the fields for old nodes; by default true")
        .text("ipns-base", "Multibase of the name, or b58mh"),
        Route::post(
            "/api/v0/name/resolve",
            Scope::Read,
            "Resolve an IPNS name or a DNSLink",
            resolve,
        )
        .arg("The name; by default the node's own")
        .optional()
        .flag(
            "recursive",
            "Follow names that point to names; by default true",
        )
        .flag("nocache", "Bypass the cache")
        .duration("dht-timeout", "Time limit of the lookup"),
        Route::post(
            "/api/v0/name/inspect",
            Scope::Read,
            "Show the fields of a record",
            inspect,
        )
        .text("verify", "The name to verify the record against")
        .flag("dump", "Add a hex dump; by default true"),
        Route::post(
            "/api/v0/name/get",
            Scope::Read,
            "Get the signed record of a name",
            get,
        )
        .arg("The name")
        .bytes(RECORD_TYPE),
        Route::post(
            "/api/v0/name/put",
            Scope::Write,
            "Store a signed record, and republish it until it expires",
            put,
        )
        .arg("The record's name"),
    ]
}

/// A published name. Kubo has the first two fields only.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PublishReply {
    pub name: String,
    pub value: String,
    #[serde(default)]
    pub sequence: u64,
    /// The number of DHT servers and routers that have taken the record.
    #[serde(default)]
    pub copies: usize,
    /// The URL of the name at the node's gateway.
    pub link: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Inspection {
    pub entry: RecordFields,
    pub pb_size: usize,
    pub signature_type: &'static str,
    pub hex_dump: String,
    pub validation: Option<Validation>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RecordFields {
    pub value: String,
    pub validity_type: u8,
    pub validity: String,
    pub sequence: u64,
    #[serde(rename = "TTL")]
    pub ttl_ns: u64,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Validation {
    pub valid: bool,
    pub reason: String,
    pub name: String,
}

impl Inspection {
    /// Reads a record, and verifies it if a name is given.
    pub fn of(bytes: &[u8], verify: Option<&str>, dump: bool) -> Result<Self, NameError> {
        let record = Record::decode(bytes)?;
        let validation = verify.map(key_name).transpose()?.map(|name| {
            let reason = record
                .verify(&name, time::unix_ms())
                .err()
                .map(|error| error.to_string());
            Validation {
                valid: reason.is_none(),
                reason: reason.unwrap_or_default(),
                name: Name::Key(name).to_string(),
            }
        });

        let entry = RecordFields {
            value: value_text(&record),
            validity_type: 0,
            validity: record.expires().to_string(),
            sequence: record.sequence(),
            ttl_ns: u64::try_from(record.ttl().as_nanos()).unwrap_or(u64::MAX),
        };
        let signature_type = if record.has_v1() { "V1+V2" } else { "V2" };
        let hex_dump = if dump { hex_dump(bytes) } else { String::new() };
        Ok(Inspection {
            entry,
            pb_size: bytes.len(),
            signature_type,
            hex_dump,
            validation,
        })
    }
}

fn value_text(record: &Record) -> String {
    ContentPath::of_record(record).map_or_else(
        || record.value().escape_ascii().to_string(),
        |path| path.to_string(),
    )
}

/// Formats bytes like `hexdump -C`.
fn hex_dump(bytes: &[u8]) -> String {
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let line = |(number, row): (usize, &[u8])| {
        let (left, right) = row.split_at(row.len().min(8));
        let text: String = row
            .iter()
            .map(|byte| {
                if (32..127).contains(byte) {
                    char::from(*byte)
                } else {
                    '.'
                }
            })
            .collect();
        format!(
            "{:08x}  {:23}  {:23}  |{text}|\n",
            number * 16,
            hex(left),
            hex(right)
        )
    };

    bytes.chunks(16).enumerate().map(line).collect()
}

/// Parses a name that is a key. Only those have IPNS records.
fn key_name(text: &str) -> Result<PeerId, NameError> {
    match ContentPath::parse_named(text)? {
        ContentPath {
            root: Root::Name(Name::Key(id)),
            segments,
        } if segments.is_empty() => Ok(id),
        path => Err(NameError::Invalid {
            reason: format!("{path} has no IPNS record: give the ID of a key, k51…"),
        }),
    }
}

/// The URL of a name at a gateway. On this machine it is a subdomain, which gives the site an
/// origin of its own.
fn link(gateway: &str, name: PeerId) -> Option<String> {
    let mut url = Url::parse(gateway.trim()).ok()?;
    let name = Name::Key(name);
    let is_localhost = match url.host()? {
        Host::Domain(domain) => domain == "localhost",
        Host::Ipv4(ip) => ip == std::net::Ipv4Addr::LOCALHOST || ip.is_unspecified(),
        Host::Ipv6(ip) => ip.is_loopback() || ip.is_unspecified(),
    };

    if is_localhost && url.scheme() == "http" {
        url.set_host(Some(&format!("{name}.ipns.localhost"))).ok()?;
    } else {
        url.set_path(&format!("/ipns/{name}/"));
    }
    Some(url.into())
}

async fn publish_reply(node: &Node, text: IdText, published: Published) -> Json<PublishReply> {
    let Published {
        name,
        record,
        copies,
    } = published;
    // On an offline node, the file was left by a killed daemon.
    let gateway = tokio::fs::read_to_string(node.repo().dir().join("gateway"))
        .await
        .ok()
        .filter(|_| node.online().is_ok());

    Json(PublishReply {
        name: text.id(name),
        value: value_text(&record),
        sequence: record.sequence(),
        copies: copies.dht_servers + copies.routers,
        link: gateway.and_then(|gateway| link(&gateway, name)),
    })
}

async fn publish(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<PublishReply>, HttpError> {
    let names = params.names(&node)?;
    let text = IdText::of(&params)?;
    let path = match params.arg("ipfs-path")? {
        // Other peers do not know our versions, so the record gets the CID.
        arg if is_reference(arg) => {
            ContentPath::parse(&params.files_path(&node).await?.to_string())?
        }
        arg => ContentPath::parse(arg)?,
    };
    let span = |name| {
        params
            .text(name)
            .filter(|text| !text.is_empty())
            .map(duration::parse)
            .transpose()
    };
    let options = PublishOptions {
        lifetime: span("lifetime")?,
        ttl: span("ttl")?,
        sequence: params.number("sequence")?,
        v2_only: params.flag("v1compat")? == Some(false),
    };

    if params.flag("resolve")?.unwrap_or(true) {
        let content = content(&node, &params)?;
        let target = names.follow(path.clone()).await?.path;
        let cid = content.resolve_path(&target).await?.cid;
        content.block_get(&cid).await?;
    }

    let published = names.publish(&key::chosen(&params), &path, options).await?;
    Ok(publish_reply(&node, text, published).await)
}

async fn resolve(State(node): State<Node>, params: Params) -> Result<Json<PathReply>, HttpError> {
    let own = node.peer_id().to_string();
    let path = ContentPath::parse_named(
        params
            .args()
            .next()
            .filter(|name| !name.is_empty())
            .unwrap_or(&own),
    )?;
    let names = params.names(&node)?;
    let names = if params.flag("nocache")?.unwrap_or(false) {
        names.fresh()
    } else {
        names
    };
    let recursive = params.flag("recursive")?.unwrap_or(true);
    let limit = params
        .time("dht-timeout")?
        .or(params.time("dhtt")?)
        .unwrap_or(std::time::Duration::MAX);

    let timed_out = HttpError::new(
        Kind::Timeout,
        format!("could not resolve name {path} within dht-timeout"),
    );
    let resolving = async {
        if recursive {
            names
                .follow(path)
                .await
                .map(|resolved| resolved.path.to_string())
        } else {
            names.step(path).await.map(|(next, _)| next.to_string())
        }
    };
    let path = tokio::time::timeout(limit, resolving)
        .await
        .map_err(|_| timed_out)??;
    Ok(Json(PathReply { path }))
}

async fn inspect(params: Params, mut form: Form) -> Result<Json<Inspection>, HttpError> {
    let record = form.file("record").await?;
    Ok(Json(Inspection::of(
        &record,
        params.text("verify"),
        params.flag("dump")?.unwrap_or(true),
    )?))
}

async fn get(State(node): State<Node>, params: Params) -> Result<Response, HttpError> {
    let record = params
        .names(&node)?
        .fresh()
        .get(key_name(params.arg("name")?)?)
        .await?;

    let mut response = reply::stream(
        StreamType::Bytes,
        params.trailers,
        reply::once(record.bytes().clone()),
    )
    .await?;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(RECORD_TYPE));
    Ok(response)
}

async fn put(
    State(node): State<Node>,
    params: Params,
    mut form: Form,
) -> Result<Json<PublishReply>, HttpError> {
    let text = IdText::of(&params)?;
    let name = key_name(params.arg("name")?)?;
    let record = form.file("record").await?;
    let published = params.names(&node)?.keep(name, &record).await?;
    Ok(publish_reply(&node, text, published).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_a_subdomain_only_where_browsers_resolve_one() {
        let id = PeerId::random();
        let link =
            |gateway| link(gateway, id).map(|link| link.replace(&Name::Key(id).to_string(), "KEY"));

        assert_eq!(
            link("http://127.0.0.1:8080\n").unwrap(),
            "http://KEY.ipns.localhost:8080/"
        );
        assert_eq!(
            link("https://127.0.0.1:8443").unwrap(),
            "https://127.0.0.1:8443/ipns/KEY/"
        );
        assert_eq!(
            link("http://192.168.1.7:8080/").unwrap(),
            "http://192.168.1.7:8080/ipns/KEY/"
        );
        assert_eq!(link(""), None);
    }
}
