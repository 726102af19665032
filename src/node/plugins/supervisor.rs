//! The task that keeps one plugin running, and passes calls and events to it.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::future::OptionFuture;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::mpsc;

use ipfs_kit_base::{Tasks, backoff::Backoff, retry::Retry, time};

use super::{Host, Plugin, PluginError, QueuedCall, State, error::Fault, process::Process};
use crate::events::{Reader, Topic};

/// The delay before a restart. Its ceiling is high because a start is expensive, and a broken
/// plugin fails until it is fixed.
const RESTART_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(500),
    max: Duration::from_secs(60),
};
/// The minimum timeout for starting a plugin, which may import large libraries.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The result of the request `start`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Offer {
    methods: Vec<String>,
    topics: Vec<Topic>,
}

pub(super) struct Supervisor {
    plugin: Arc<Plugin>,
    host: Arc<Host>,
    calls: mpsc::Receiver<QueuedCall>,
    tasks: Tasks,
    /// The event subscription. It outlives a process, so that the next process continues after the
    /// event at which this one failed.
    events: Option<(Vec<Topic>, Reader)>,
}

impl Supervisor {
    pub(super) fn new(
        plugin: Arc<Plugin>,
        host: Arc<Host>,
        calls: mpsc::Receiver<QueuedCall>,
        tasks: Tasks,
    ) -> Self {
        Supervisor {
            plugin,
            host,
            calls,
            tasks,
            events: None,
        }
    }

    pub(super) async fn run(mut self) {
        let mut status = self.plugin.status.subscribe();
        let tasks = self.tasks.clone();

        loop {
            let enabled = status.borrow().enabled;
            let mut process = None;
            if !enabled {
                self.events = None;
                self.set_state(State::Disabled);
                self.refuse_calls();
            }

            tokio::select! {
                never = self.keep_running(&mut process), if enabled => match never {},
                () = async { drop(status.wait_for(|now| now.enabled != enabled).await) } => {}
                () = tasks.stopped() => {}
            }

            if let Some(process) = process {
                process.stop().await;
            }
            if tasks.is_stopped() {
                return;
            }
        }
    }

    async fn keep_running(&mut self, process: &mut Option<Process>) -> Infallible {
        let mut retry = Retry::new(RESTART_BACKOFF);
        loop {
            self.set_state(State::Starting);
            let started = time::now();
            let Err(fault) = self.serve(process).await;
            *process = None;

            warn!(plugin = %self.plugin.spec.name, "plugin failed: {fault}");
            self.plugin.status.send_modify(|status| {
                status.state = State::Failed;
                status.error = Some(fault.to_string());
                status.failures += 1;
            });
            self.refuse_calls();

            // A process that ran for this long was healthy.
            if time::now() - started > RESTART_BACKOFF.max {
                retry.reset();
            }
            retry.wait().await;
        }
    }

    /// Starts a process, and passes calls and events to it until it fails.
    async fn serve(&mut self, process: &mut Option<Process>) -> Result<Infallible, Fault> {
        let process = process.insert(Process::spawn(&self.plugin.spec, &self.host, &self.tasks)?);
        self.start(process).await?;

        let timeout = self.plugin.spec.timeout();
        loop {
            let event = OptionFuture::from(self.events.as_mut().map(|(_, reader)| reader.next()));
            tokio::select! {
                fault = process.fault() => return Err(fault),
                Some(queued) = self.calls.recv() => call(process, queued, timeout).await?,
                Some(Some(event)) = event => {
                    if let Err(error) = process.request("event", &event.json, timeout).await? {
                        warn!(
                            plugin = %self.plugin.spec.name,
                            event = event.id,
                            "the plugin refused an event: {error}"
                        );
                    }
                }
            }
        }
    }

    /// Sends the `start` request, and subscribes to the topics that the plugin asks for.
    async fn start(&mut self, process: &mut Process) -> Result<(), Fault> {
        let spec = &self.plugin.spec;
        let start = json!({"name": spec.name, "config": spec.config.clone().unwrap_or_default()})
            .to_string();
        let offer = process
            .request("start", &start, spec.timeout().max(START_TIMEOUT))
            .await?
            .map_err(Fault::Start)?;
        let Offer { methods, topics } =
            Offer::deserialize(offer).map_err(|error| Fault::Start(error.to_string()))?;

        if topics.is_empty() {
            self.events = None;
        } else if !spec
            .scopes()
            .iter()
            .any(|scope| scope == "read" || scope == "admin")
        {
            return Err(Fault::Start("events need the scope `read`".into()));
        } else if self
            .events
            .as_ref()
            .is_none_or(|(earlier, _)| *earlier != topics)
        {
            let reader = self
                .host
                .events
                .subscribe(&topics, None, HEARTBEAT_INTERVAL)
                .await;
            self.events = Some((
                topics,
                reader.map_err(|error| Fault::Start(error.to_string()))?,
            ));
        }

        self.plugin.status.send_modify(|status| {
            status.state = State::Running;
            status.methods = methods;
        });
        Ok(())
    }

    fn set_state(&self, state: State) {
        self.plugin
            .status
            .send_modify(|status| status.state = state);
    }

    /// Drops the queued calls. Their callers read the reason from the status.
    fn refuse_calls(&mut self) {
        while self.calls.try_recv().is_ok() {}
    }
}

async fn call(
    process: &mut Process,
    (call, reply): QueuedCall,
    timeout: Duration,
) -> Result<(), Fault> {
    if reply.is_closed() {
        return Ok(());
    }

    let name = call.name;
    let method = call.method;
    let request = json!({"method": method, "args": call.args, "kwargs": call.kwargs}).to_string();

    match process.request("call", &request, timeout).await {
        Ok(result) => {
            let _ = reply.send(result.map_err(|reason| PluginError::Method {
                name,
                method,
                reason,
            }));
            Ok(())
        }
        Err(fault) => {
            let error = match fault {
                Fault::Timeout(_) => PluginError::Timeout(name),
                _ => PluginError::Down {
                    name,
                    reason: fault.to_string(),
                },
            };
            let _ = reply.send(Err(error));
            Err(fault)
        }
    }
}
