//! Plugins: child processes of the daemon that receive its events, offer methods, and call its API
//! with a token of their own.
//!
//! Each has a `supervisor`, which starts its `process` and sends it one request at a time.
//! Invariants: nothing in the node waits for a plugin except the callers of its methods, which have
//! a timeout; a process that times out or violates the protocol is killed and restarted; a token is
//! revoked when its process ends. Start with [`Plugins::start`].

mod error;
mod process;
mod supervisor;

use std::{path::PathBuf, sync::Arc};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::sync::{mpsc, oneshot, watch};

use ipfs_kit_base::Tasks;
use ipfs_kit_config::PluginSpec;

pub use self::error::PluginError;
use self::supervisor::Supervisor;
use crate::events::Events;

/// The maximum number of queued calls per plugin.
const QUEUE_CAPACITY: usize = 64;

/// The services that the daemon provides to its plugins.
pub struct Host {
    pub api_url: String,
    /// The working folder of the plugins.
    pub folder: PathBuf,
    pub events: Events,
    pub issue: Issuer,
}

/// Issues the API token for a plugin's process.
pub type Issuer = Box<dyn Fn(&PluginSpec) -> Result<Credential, String> + Send + Sync>;

/// An API token that is valid until it is dropped.
pub struct Credential {
    pub secret: String,
    pub _guard: Box<dyn Send + Sync>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PluginState")]
pub enum State {
    Disabled,
    Starting,
    Running,
    Failed,
}

/// A plugin of the daemon.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PluginStatus {
    /// Name of the plugin
    pub name: String,
    /// Whether the plugin is enabled
    pub enabled: bool,
    /// `disabled`, `starting`, `running`, or `failed` until its next start
    pub state: State,
    /// Methods that the plugin offered at its last start
    pub methods: Vec<String>,
    /// Scopes of the plugin's token
    pub scopes: Vec<String>,
    /// Number of crashes, timeouts and failed starts
    pub failures: u64,
    /// Reason for the last failure
    pub error: Option<String>,
}

/// A call of a plugin's method.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PluginCall {
    /// The plugin's name
    pub name: String,
    /// Name of the method
    pub method: String,
    /// Positional arguments
    #[serde(default)]
    pub args: Vec<Value>,
    /// Keyword arguments
    #[serde(default)]
    pub kwargs: Map<String, Value>,
}

type QueuedCall = (PluginCall, oneshot::Sender<Result<Value, PluginError>>);

struct Plugin {
    spec: PluginSpec,
    /// Callers write `enabled`, and the supervisor the rest.
    status: watch::Sender<PluginStatus>,
    calls: mpsc::Sender<QueuedCall>,
}

/// The plugins of a daemon.
pub struct Plugins(Vec<Arc<Plugin>>);

impl Plugins {
    pub const NONE: &Plugins = &Plugins(Vec::new());

    /// Supervises the plugins until `tasks` are stopped.
    pub fn start(specs: &[PluginSpec], host: Host, tasks: &Tasks) -> Plugins {
        let host = Arc::new(host);
        let start = |spec: &PluginSpec| {
            let status = watch::Sender::new(PluginStatus {
                name: spec.name.clone(),
                enabled: spec.is_enabled(),
                state: if spec.is_enabled() {
                    State::Starting
                } else {
                    State::Disabled
                },
                methods: Vec::new(),
                scopes: spec.scopes(),
                failures: 0,
                error: None,
            });

            let (calls, queue) = mpsc::channel(QUEUE_CAPACITY);
            let plugin = Arc::new(Plugin {
                spec: spec.clone(),
                status,
                calls,
            });

            tasks.spawn_graceful(
                "plugin",
                Supervisor::new(plugin.clone(), host.clone(), queue, tasks.clone()).run(),
            );
            plugin
        };

        Plugins(specs.iter().map(start).collect())
    }

    pub fn list(&self) -> Vec<PluginStatus> {
        self.0
            .iter()
            .map(|plugin| plugin.status.borrow().clone())
            .collect()
    }

    /// Starts or stops a plugin, and waits until that has happened or failed.
    pub async fn set_enabled(
        &self,
        name: &str,
        enabled: bool,
    ) -> Result<PluginStatus, PluginError> {
        let plugin = self.find(name)?;
        plugin.status.send_modify(|status| status.enabled = enabled);

        let status = plugin.settled().await;
        if status.state == State::Failed {
            Err(PluginError::down(&status))
        } else {
            Ok(status)
        }
    }

    /// Calls a plugin's method, and waits for the result.
    pub async fn call(&self, call: PluginCall) -> Result<Value, PluginError> {
        let plugin = self.find(&call.name)?;
        let name = || plugin.spec.name.clone();

        let status = plugin.settled().await;
        if status.state != State::Running {
            return Err(PluginError::down(&status));
        }
        if !status.methods.contains(&call.method) {
            return Err(PluginError::NoMethod {
                name: name(),
                method: call.method,
                offered: status.methods,
            });
        }

        let (reply, replied) = oneshot::channel();
        plugin
            .calls
            .try_send((call, reply))
            .map_err(|_| PluginError::Busy(name()))?;

        // Allow one timeout for the wait in the queue, and one for the call itself.
        match tokio::time::timeout(2 * plugin.spec.timeout(), replied).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(PluginError::down(&plugin.status.borrow())),
            Err(_) => Err(PluginError::Timeout(name())),
        }
    }

    fn find(&self, name: &str) -> Result<&Arc<Plugin>, PluginError> {
        self.0
            .iter()
            .find(|plugin| plugin.spec.name == name)
            .ok_or_else(|| PluginError::Unknown(name.into()))
    }
}

impl Plugin {
    /// Waits until the plugin is neither starting nor stopping. Both have timeouts.
    async fn settled(&self) -> PluginStatus {
        let is_settled = |status: &PluginStatus| {
            status.state != State::Starting && status.enabled != (status.state == State::Disabled)
        };
        self.status
            .subscribe()
            .wait_for(is_settled)
            .await
            .expect("the plugin has the sender")
            .clone()
    }
}
