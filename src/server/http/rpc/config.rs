//! `config` and `config/show`: the settings under Kubo's keys. As in Kubo, they read and change the
//! file, which takes effect at the next start. Our other settings, some of which name programs and
//! files, cannot be reached this way.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use ipfs_kit_base::spawn_blocking;
use ipfs_kit_config::{
    ConfigError, Settings, keys,
    kubo::{self, Change},
    launch::Launch,
    settings::Origin,
    value::Value as Setting,
    variables,
};
use ipfs_kit_node::Node;

use crate::http::{HttpError, Route, Scope, params::Params};

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/config",
            Scope::Admin,
            "Read or change a setting by Kubo's key",
            config,
        )
        .args("The key, and its new value")
        .flag("json", "The value is JSON")
        .flag("bool", "The value is true or false")
        .secret_args(),
        Route::post(
            "/api/v0/config/show",
            Scope::Admin,
            "Show the settings that Kubo has keys for",
            show,
        )
        .unaudited(),
    ]
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigField {
    pub key: String,
    pub value: Value,
    /// The effects of a change; not in Kubo.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

fn load(node: &Node) -> Result<Settings, ConfigError> {
    // A command that has opened the repo lacks the stopped daemon's environment variables, so it
    // uses those recorded at the last launch.
    let search = node.settings_search();
    let launch = Launch::load(node.repo().dir()).ok().flatten();
    let launch =
        launch.filter(|launch| node.online().is_err() && launch.file() == search.first_existing());

    Settings::load(&search, &|name| {
        variables::get(name).or_else(|| launch.as_ref()?.variables.get(name).cloned())
    })
}

/// The settings in the form of Kubo's configuration file.
fn document(node: &Node) -> Result<Value, HttpError> {
    let settings = load(node)?;

    // Clients find the listeners here, so their real addresses replace the defaults.
    let swarm = if node.online().is_ok() {
        node.swarm_addresses()
    } else {
        node.config().listen().0
    };
    let mut actual = vec![(
        "swarm.listen",
        Setting::List(swarm.iter().map(ToString::to_string).collect()),
    )];
    if node.online().is_ok() {
        let address = |file| {
            Setting::Text(std::fs::read_to_string(node.repo().dir().join(file)).unwrap_or_default())
        };
        actual.extend([
            ("api.address", address("api")),
            ("gateway.address", address("gateway")),
        ]);
    }
    let config = settings.config(node.repo().dir())?;
    actual.retain(|(name, _)| {
        keys::find(name).is_some_and(|key| settings.origin(key) == Origin::Default)
    });

    let mut document =
        kubo::document(
            |key| match actual.iter().find(|(name, _)| *name == key.name) {
                Some((_, value)) => value.clone(),
                None => settings.value(key, &config),
            },
        );
    document["Identity"] = json!({"PeerID": node.peer_id().to_string()});
    document["Bootstrap"] = node
        .bootstrap_peers()?
        .iter()
        .map(ToString::to_string)
        .collect();
    Ok(document)
}

async fn show(State(node): State<Node>) -> Result<Json<Value>, HttpError> {
    spawn_blocking(move || document(&node))
        .await
        .map_err(|_| HttpError::stopping())?
        .map(Json)
}

/// Changes a setting in the file, and returns notes for the user.
fn set(node: &Node, name: &str, value: &Value) -> Result<Vec<String>, HttpError> {
    let change = Change::new(name, value, &document(node)?)?;
    let mut notes = change.ignored.clone();
    if change.settings.is_empty() {
        return Ok(notes);
    }

    let changed = node
        .settings_search()
        .change(|path, text| change.apply(path, text))?;
    let file = changed.path;
    notes.extend(changed.note);

    let settings = load(node)?;
    for (key, typed) in &change.settings {
        let shown = if typed.is_empty() {
            "its default"
        } else {
            typed
        };
        notes.push(format!("{}: {} = {shown}", file.display(), key.name));
        if let Origin::Variable(variable) = settings.origin(key) {
            notes.push(format!("${variable} is set and overrides the file"));
        }
    }
    if node.online().is_ok() {
        notes.push("restart the running daemon to apply it".into());
    }
    Ok(notes)
}

async fn config(State(node): State<Node>, params: Params) -> Result<Json<ConfigField>, HttpError> {
    let key = params.arg("key")?.to_owned();
    let Some(text) = params.args().nth(1) else {
        let value = kubo::get(&show(State(node)).await?.0, &key)?.clone();
        return Ok(Json(ConfigField {
            key,
            value,
            notes: Vec::new(),
        }));
    };

    let is_json = params.flag("json")?.unwrap_or(false) || params.flag("bool")?.unwrap_or(false);
    let value: Value = if is_json {
        serde_json::from_str(text)
            .map_err(|error| HttpError::invalid(format!("failed to unmarshal json. {error}")))?
    } else {
        text.into()
    };

    if key.eq_ignore_ascii_case("Bootstrap") {
        let peers: Option<Vec<String>> = serde_json::from_value(value.clone()).map_err(|_| {
            HttpError::invalid("Bootstrap takes a list of multiaddresses, with `--json`")
        })?;
        let peers = super::bootstrap::parse(&node, peers.iter().flatten().map(String::as_str))?;
        node.change_bootstrap_peers(move |all| *all = peers).await?;
        return Ok(Json(ConfigField {
            key,
            value,
            notes: Vec::new(),
        }));
    }

    let changing = spawn_blocking(move || {
        set(&node, &key, &value).map(|notes| ConfigField { key, value, notes })
    });
    changing.await.map_err(|_| HttpError::stopping())?.map(Json)
}
