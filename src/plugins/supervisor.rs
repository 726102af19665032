//! The task that keeps one plugin running, and passes calls and events to it.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::future::OptionFuture;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::mpsc;

use super::{Host, Plugin, PluginError, QueuedCall, State, error::Fault, process::Process};
use crate::{
    base::{Tasks, backoff::Backoff, random, time},
    events::{Reader, Topic},
};

const RESTART: Backoff = Backoff {
    base: Duration::from_millis(500),
    max: Duration::from_secs(60),
};
/// The least time limit of a start, which may import large libraries.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const HEARTBEAT: Duration = Duration::from_secs(60);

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
    /// Outlives a process, so that the next one continues after the event that it failed at.
    events: Option<(Vec<Topic>, Reader)>,
}

impl Supervisor {
    pub fn new(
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

    pub async fn run(mut self) {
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
        let mut in_a_row = 0;
        loop {
            self.set_state(State::Starting);
            let started = time::now();
            let Err(fault) = self.serve(process).await;
            *process = None;
            tracing::warn!(plugin = %self.plugin.spec.name, "the plugin has failed: {fault}");
            self.plugin.status.send_modify(|status| {
                (status.state, status.error) = (State::Failed, Some(fault.to_string()));
                status.failures += 1;
            });
            self.refuse_calls();
            in_a_row = if time::now() - started > RESTART.max {
                1
            } else {
                in_a_row + 1
            };
            tokio::time::sleep(RESTART.wait(in_a_row, random::fraction())).await;
        }
    }

    async fn serve(&mut self, process: &mut Option<Process>) -> Result<Infallible, Fault> {
        let process = process.insert(Process::spawn(&self.plugin.spec, &self.host, &self.tasks)?);
        self.start(process).await?;
        let limit = self.plugin.spec.timeout();
        loop {
            let event = OptionFuture::from(self.events.as_mut().map(|(_, reader)| reader.next()));
            tokio::select! {
                fault = process.fault() => return Err(fault),
                Some(queued) = self.calls.recv() => call(process, queued, limit).await?,
                Some(Some(event)) = event => if let Err(error) = process.request("event", &event.json, limit).await? {
                    tracing::warn!(plugin = %self.plugin.spec.name, event = event.id, "the plugin refused an event: {error}");
                },
            }
        }
    }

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
            return Err(Fault::Start("events need the scope read".into()));
        } else if self
            .events
            .as_ref()
            .is_none_or(|(earlier, _)| *earlier != topics)
        {
            let reader = self.host.events.subscribe(&topics, None, HEARTBEAT).await;
            self.events = Some((
                topics,
                reader.map_err(|error| Fault::Start(error.to_string()))?,
            ));
        }
        self.plugin
            .status
            .send_modify(|status| (status.state, status.methods) = (State::Running, methods));
        Ok(())
    }

    fn set_state(&self, state: State) {
        self.plugin
            .status
            .send_modify(|status| status.state = state);
    }

    /// Their callers read the reason from the status.
    fn refuse_calls(&mut self) {
        while self.calls.try_recv().is_ok() {}
    }
}

async fn call(
    process: &mut Process,
    (call, reply): QueuedCall,
    limit: Duration,
) -> Result<(), Fault> {
    if reply.is_closed() {
        return Ok(());
    }
    let name = call.name;
    let method = call.method;
    let request = json!({"method": method, "args": call.args, "kwargs": call.kwargs}).to_string();
    let (result, outcome) = match process.request("call", &request, limit).await {
        Ok(result) => (
            result.map_err(|reason| PluginError::Method {
                name,
                method,
                reason,
            }),
            Ok(()),
        ),
        Err(fault @ Fault::Late(_)) => (Err(PluginError::Late(name)), Err(fault)),
        Err(fault) => (
            Err(PluginError::Down {
                name,
                reason: fault.to_string(),
            }),
            Err(fault),
        ),
    };
    let _ = reply.send(result);
    outcome
}
