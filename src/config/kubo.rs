//! Sans-IO: Kubo's configuration keys as a view of our settings.

use std::{net::SocketAddr, path::Path};

use serde_json::{Value as Json, json};

use super::{
    ConfigError, Settings, address, edit,
    keys::{self, Key},
    settings,
    value::Value,
};

/// How Kubo writes the value of a setting.
#[derive(Clone, Copy)]
enum Form {
    /// The same form as ours.
    Plain,
    /// A multiaddress; empty for `off`.
    Listener,
    /// A list that is empty where ours says `none`.
    ListOrNone,
    /// True unless `all` content is served.
    NoFetch,
    /// A list of `{"ID": PEER, "Addrs": [ADDRESS]}`.
    Peers,
}

/// Kubo's key, our setting, and the form of its value.
const MAPPED: &[(&str, &str, Form)] = &[
    (
        "API.HTTPHeaders.Access-Control-Allow-Origin",
        "api.cors_origins",
        Form::ListOrNone,
    ),
    ("Addresses.API", "api.address", Form::Listener),
    ("Addresses.AppendAnnounce", "swarm.announce", Form::Plain),
    ("Addresses.Gateway", "gateway.address", Form::Listener),
    ("Addresses.Swarm", "swarm.listen", Form::ListOrNone),
    ("Datastore.GCPeriod", "storage.gc_interval", Form::Plain),
    (
        "Datastore.StorageGCWatermark",
        "storage.gc_watermark",
        Form::Plain,
    ),
    ("Datastore.StorageMax", "storage.max", Form::Plain),
    ("Discovery.MDNS.Enabled", "discovery.mdns", Form::Plain),
    ("Gateway.ExposeRoutingAPI", "gateway.routing", Form::Plain),
    (
        "Gateway.MaxConcurrentRequests",
        "gateway.max_requests",
        Form::Plain,
    ),
    (
        "Gateway.MaxRequestDuration",
        "gateway.max_duration",
        Form::Plain,
    ),
    ("Gateway.NoFetch", "gateway.serve", Form::NoFetch),
    ("Gateway.RetrievalTimeout", "gateway.timeout", Form::Plain),
    ("Import.CidVersion", "import.cid_version", Form::Plain),
    ("Import.HashFunction", "import.hash", Form::Plain),
    ("Import.UnixFSChunker", "import.chunker", Form::Plain),
    (
        "Import.UnixFSDirectoryMaxLinks",
        "import.max_directory_links",
        Form::Plain,
    ),
    (
        "Import.UnixFSFileMaxLinks",
        "import.max_file_links",
        Form::Plain,
    ),
    (
        "Import.UnixFSHAMTDirectoryMaxFanout",
        "import.max_hamt_fanout",
        Form::Plain,
    ),
    ("Import.UnixFSRawLeaves", "import.raw_leaves", Form::Plain),
    ("Peering.Peers", "discovery.peering", Form::Peers),
    ("Provide.Strategy", "network.provide", Form::Plain),
    ("Reprovider.Strategy", "network.provide", Form::Plain),
    (
        "Routing.DelegatedRouters",
        "retrieval.routers",
        Form::ListOrNone,
    ),
    ("Swarm.AddrFilters", "network.filters", Form::Plain),
    ("Swarm.ConnMgr.HighWater", "swarm.connections", Form::Plain),
    ("Swarm.ConnMgr.LowWater", "swarm.low_water", Form::Plain),
];

/// Keys that setup scripts set and that only tune Kubo, with the reason why they can be ignored. A
/// key that restricts or protects a node does not belong here: it must fail.
const IGNORED: &[(&str, &str)] = &[
    (
        "API.HTTPHeaders.Access-Control-Allow-Headers",
        "an allowed origin may send the headers that the API reads",
    ),
    (
        "API.HTTPHeaders.Access-Control-Allow-Methods",
        "an allowed origin may use the methods that the API has",
    ),
    (
        "API.HTTPHeaders.Access-Control-Max-Age",
        "browsers are always told to cache preflight responses",
    ),
    (
        "Datastore.BloomFilterSize",
        "the index of blocks is in memory",
    ),
    (
        "Datastore.Spec.mounts[0].child.compression",
        "blocks are stored without compression",
    ),
    (
        "Experimental.AcceleratedDHTClient",
        "announcements always share their DHT lookups",
    ),
    (
        "Provide.DHT.Interval",
        "content is announced again before its records expire",
    ),
    (
        "Reprovider.Interval",
        "content is announced again before its records expire",
    ),
    (
        "Routing.AcceleratedDHTClient",
        "announcements always share their DHT lookups",
    ),
    (
        "Swarm.ConnMgr.GracePeriod",
        "only idle connections are closed",
    ),
];

/// Advice for Kubo keys that have no equivalent setting. An entry also covers the keys below it.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("API.Authorizations", "run `ipfs-kit auth create`"),
    (
        "Addresses.Announce",
        "use `Addresses.AppendAnnounce`, which adds to the listen addresses",
    ),
    ("DNS", "see the setting `names.dns_servers`"),
    ("Gateway.HTTPHeaders", "see the setting `gateway.headers`"),
    ("Gateway.PublicGateways", "see the setting `gateway.hosts`"),
    (
        "Identity",
        "the node's key is the repo's file identity.key, which the API neither shows nor changes",
    ),
    (
        "Ipns",
        "`name publish` takes `--lifetime` and `--ttl`; the setting `names.max_ttl` limits caching",
    ),
    ("Routing.Type", "see the setting `network.profile`"),
];

const NONE: &str = "none";
const OFF: &str = "off";

/// Whether `inner` is the key `outer` or lies below it. As in Kubo, case does not matter.
fn covers(outer: &str, inner: &str) -> bool {
    let split = inner.split_at_checked(outer.len());
    split.is_some_and(|(head, rest)| {
        head.eq_ignore_ascii_case(outer) && (rest.is_empty() || rest.starts_with('.'))
    })
}

/// The explanation that `table` has for the key `name`.
fn remark(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    table
        .iter()
        .find(|(known, _)| covers(known, name))
        .map(|(_, remark)| *remark)
}

fn unknown(name: &str) -> ConfigError {
    let general = "the route `config/show` lists the supported Kubo keys, and \
     `ipfs-kit config show` lists all settings";
    let advice = remark(ALTERNATIVES, name)
        .or(remark(IGNORED, name))
        .unwrap_or(general);
    ConfigError::Setting {
        reason: format!("Kubo's key {name:.80} is not supported: {advice}"),
    }
}

fn setting(name: &str) -> &'static Key {
    keys::find(name).expect("Kubo's keys are mapped to settings of the table")
}

impl Form {
    /// Converts the value of a setting to Kubo's JSON.
    fn show(self, key: &Key, value: Value) -> Json {
        match (self, value) {
            (Form::NoFetch, value) => json!(value.to_string() != "all"),
            (Form::Listener, value) => json!(listener(&value.to_string()).unwrap_or_default()),
            (Form::Peers, Value::List(addresses)) => {
                let peers = addresses
                    .iter()
                    .filter_map(|address| address.rsplit_once("/p2p/"));
                let peer = |(address, id): (&str, &str)| {
                    let addresses = (!address.is_empty()).then_some([address]);
                    json!({"ID": id, "Addrs": addresses})
                };
                peers.map(peer).collect()
            }
            (_, Value::List(items)) => items.into_iter().filter(|item| item != NONE).collect(),
            (_, Value::Unset) if key.shape.is_list() => json!([]),
            (_, Value::Unset) => Json::Null,
            (_, Value::Number(number)) => json!(number),
            (_, Value::Flag(on)) => json!(on),
            // Go's durations have no days.
            (_, Value::Time(span)) if span.as_secs() >= 24 * 3600 => {
                json!(format!("{}h", span.as_secs_f64() / 3600.0))
            }
            (_, value) => json!(value.to_string()),
        }
    }

    /// The value as `config set` takes it, and empty for the default; `None` if it has the wrong
    /// type.
    fn read(self, value: &Json) -> Option<String> {
        let words = match (self, value) {
            (_, Json::Null) => return Some(String::new()),
            (Form::Peers, peers) => peers
                .as_array()?
                .iter()
                .map(peer_addresses)
                .collect::<Option<_>>()?,
            (_, Json::Array(items)) => items
                .iter()
                .map(|item| Some(item.as_str()?.to_owned()))
                .collect::<Option<_>>()?,
            (_, Json::Object(_)) => return None,
            (_, Json::String(text)) => vec![text.clone()],
            (_, scalar) => vec![scalar.to_string()],
        };

        Some(match (self, words.join(",")) {
            (Form::NoFetch, flag) => if flag.parse().ok()? { "local" } else { "all" }.into(),
            (Form::Listener, _) if words.len() > 1 => return None,
            (Form::Listener, text) if text.is_empty() => OFF.into(),
            (Form::ListOrNone, text) if text.is_empty() => NONE.into(),
            (_, text) => text,
        })
    }
}

/// Converts a listen address to a multiaddress; `None` if it is not an address.
fn listener(text: &str) -> Option<String> {
    let (host, port) = address::api(text.trim_start_matches("https://")).ok()?;
    Some(match host.parse() {
        Ok(ip) => address::multiaddr(SocketAddr::new(ip, port)).to_string(),
        Err(_) => format!("/dns/{host}/tcp/{port}"),
    })
}

/// Converts an item of `Peering.Peers` to comma-separated multiaddresses that end in `/p2p/PEER`.
fn peer_addresses(peer: &Json) -> Option<String> {
    let id = format!("/p2p/{}", peer["ID"].as_str()?);
    let addresses: Option<Vec<String>> = serde_json::from_value(peer["Addrs"].clone()).ok()?;
    Some(addresses.unwrap_or_default().join(&format!("{id},")) + &id)
}

/// The settings as Kubo's configuration.
pub fn document(value_of: impl Fn(&Key) -> Value) -> Json {
    let mut document = json!({});
    for (name, ours, form) in MAPPED {
        let key = setting(ours);
        let slot = name
            .split('.')
            .fold(&mut document, |section, part| &mut section[part]);
        *slot = form.show(key, value_of(key));
    }
    document
}

/// A key or a section of a [`document`].
pub fn get<'a>(document: &'a Json, name: &str) -> Result<&'a Json, ConfigError> {
    let step = |section: &'a Json, part| {
        let (_, value) = section
            .as_object()?
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(part))?;
        Some(value)
    };
    name.split('.')
        .try_fold(document, step)
        .ok_or_else(|| unknown(name))
}

/// The changes to our settings that correspond to a new value of a Kubo key.
#[derive(Default)]
pub struct Change {
    /// Settings with their new values; an empty one restores the default.
    pub settings: Vec<(&'static Key, String)>,
    /// A sentence for each key that has no effect.
    pub ignored: Vec<String>,
}

impl Change {
    /// Translates `value` for the key or section `name`. Keys of a section that `value` omits keep
    /// their values in `current`, a [`document`].
    pub fn new(name: &str, value: &Json, current: &Json) -> Result<Change, ConfigError> {
        let mut change = Change::default();
        change.add(name, value, current).map(|()| change)
    }

    fn add(&mut self, name: &str, value: &Json, current: &Json) -> Result<(), ConfigError> {
        if let Some((known, ours, form)) = MAPPED
            .iter()
            .find(|(known, ..)| known.eq_ignore_ascii_case(name))
        {
            let old = get(current, known)?;
            let wrong_type = || ConfigError::Setting {
                reason: format!("wrong type of value for {known}; its current value is {old}"),
            };
            let typed = form.read(value).ok_or_else(wrong_type)?;

            // `NoFetch: true` also describes the stricter mode `cluster`, which setting it again
            // must not weaken to `local`.
            if !matches!(form, Form::NoFetch) || form.read(old).as_ref() != Some(&typed) {
                self.settings.push((setting(ours), typed));
            }
        } else if let Some(reason) = remark(IGNORED, name) {
            self.ignored
                .push(format!("{name:.80} has no effect here: {reason}"));
        } else {
            let section = value.as_object().filter(|_| is_section(name));
            for (key, value) in section.ok_or_else(|| unknown(name))? {
                self.add(&format!("{name}.{key}"), value, current)?;
            }
        }
        Ok(())
    }

    /// The text of the settings file with the change, if the daemon can start with it.
    pub fn apply(&self, path: &Path, text: &str) -> Result<String, ConfigError> {
        let mut text = text.to_owned();
        for (key, typed) in &self.settings {
            text = if typed.is_empty() {
                unset(path, &text, key)?
            } else {
                settings::set(path, &text, key, typed)?
            };
        }

        Settings::read(path, &text)?.config("")?;
        Ok(text)
    }
}

/// Whether any known Kubo key lies below `name`.
fn is_section(name: &str) -> bool {
    MAPPED.iter().any(|(key, ..)| covers(name, key))
        || IGNORED.iter().any(|(key, _)| covers(name, key))
}

/// Sets `key` to null in the text of a settings file, which restores its default.
fn unset(path: &Path, text: &str, key: &Key) -> Result<String, ConfigError> {
    let names: Vec<&str> = settings::name_in(text, key).split('.').collect();
    edit::set(
        text,
        &names,
        &["null".into()],
        false,
        settings::is_json(path),
    )
    .map_err(|reason| ConfigError::File {
        file: path.into(),
        reason,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(file: &str, text: &str) -> Json {
        let settings = Settings::read(Path::new(file), text).unwrap();
        document(|key| settings.value(key, &settings.config("").unwrap()))
    }

    fn set(file: &str, text: &str, name: &str, value: &Json) -> Result<String, ConfigError> {
        Change::new(name, value, &shown(file, text))?.apply(Path::new(file), text)
    }

    #[test]
    fn a_value_is_read_as_it_was_set_and_null_restores_the_default() {
        let peer = "12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8";
        for (name, value) in [
            ("Addresses.API", json!("/ip6/::1/tcp/5002")),
            ("addresses.gateway", json!("")),
            ("Datastore.GCPeriod", json!("48h")),
            ("Datastore.StorageMax", json!("50GB")),
            ("Gateway.NoFetch", json!(true)),
            (
                "Peering.Peers",
                json!([{"ID": peer, "Addrs": ["/ip4/10.0.0.1/tcp/4001"]}]),
            ),
            ("Routing.DelegatedRouters", json!([])),
            (
                "Swarm.AddrFilters",
                json!(["/ip4/10.0.0.0/ipcidr/8", "/ip4/11.0.0.0/ipcidr/8"]),
            ),
        ] {
            for file in ["f.yaml", "f.json"] {
                let text = set(file, "", name, &value).unwrap();
                assert_eq!(get(&shown(file, &text), name).unwrap(), &value, "{text}");
                assert_eq!(
                    shown(file, &set(file, &text, name, &Json::Null).unwrap()),
                    shown(file, "")
                );
            }
        }
    }

    #[test]
    fn no_restriction_is_dropped_in_silence() {
        let strict = "gateway:\n  serve: cluster\n";
        assert_eq!(
            set("f.yaml", strict, "Gateway.NoFetch", &json!("true")).unwrap(),
            strict
        );

        for (name, value) in [
            ("API", json!({"Authorizations": {"a": {"AuthSecret": "x"}}})),
            ("Addresses.NoAnnounce", json!(["/ip4/10.0.0.0/ipcidr/8"])),
            ("Addresses.Swarm", json!([])),
            ("Gateway.NoFetch", json!("maybe")),
            ("Identity.PrivKey", json!("x")),
            ("tasks.handlers", json!("kind=program")),
        ] {
            assert!(set("f.yaml", strict, name, &value).is_err(), "{name}");
        }
    }

    #[test]
    fn the_reference_lists_every_key() {
        let page = include_str!("../../docs/reference/kubo-compat.md");
        assert!(
            MAPPED
                .iter()
                .all(|(name, ours, _)| page.contains(&format!("| `{name}` | `{ours}` |")))
        );
        assert!(
            IGNORED
                .iter()
                .all(|(name, reason)| page.contains(&format!("| `{name}` | {reason} |")))
        );
    }
}
