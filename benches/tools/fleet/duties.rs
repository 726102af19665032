//! The load that a real worker puts on the leader besides its session: topics, the roster, pins,
//! settings and calls.

use futures::{AsyncWriteExt, future::join_all};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use ipfs_kit_base::{Cid, PeerId, frame};
use ipfs_kit_cluster::{
    Certificate,
    model::resources::Resources,
    pin_messages::ReplicaReport,
    rpc::{self, Call, RpcRequest, RpcResponse},
    state::group::Group,
};
use ipfs_kit_net::{Class, Net, NetError, Stream};
use ipfs_kit_tasks::topics;

use super::{CALL_TIMEOUT, CallWithLevel, Fail, RETRY_DELAY, Worker, lock};

// These four constants have the values of a real worker.
const PINS_WAIT_MS: u32 = 10_000;
const SETTINGS_WAIT_MS: u32 = 20_000;
const ROSTER: &str = "/ipfs-kit/roster/1.0.0";
const CALLS: &[&str] = &[rpc::PROTOCOL];

/// The size that a simulated worker reports for every input.
const INPUT_BYTES: u64 = 1 << 20;

#[derive(Serialize)]
struct RosterOpening<'a> {
    certificate: &'a Certificate,
    #[serde(with = "serde_bytes")]
    digest: [u8; 32],
}

/// A call from a master that a simulated worker answers.
#[derive(Deserialize)]
struct MasterCall {
    ask: MasterRequest,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum MasterRequest {
    Elected(PeerId),
    Worker { sizes: Vec<Cid> },
}

impl Worker {
    pub(super) async fn do_duties(&self, net: &Net) {
        tokio::join!(
            self.answer_calls(net),
            self.call(
                net,
                RpcRequest::Hello {
                    addrs: Vec::new(),
                    storage_id: self.storage_id
                }
            ),
            self.subscribe(net),
            self.keep_roster(net),
            self.poll_pins(net),
            self.poll_settings(net),
        );
    }

    async fn answer_calls(&self, net: &Net) {
        let mut calls = net.streams().accept(CALLS, Class::Control, 16);
        while let Some(call) = calls.recv().await {
            let _ = self.answer(call.stream).await;
        }
    }

    async fn answer(&self, mut stream: Stream) -> Result<(), Fail> {
        let read: Option<CallWithLevel<MasterCall>> =
            frame::read(&mut stream, rpc::MAX_CALL_BYTES).await?;
        let response = match read.ok_or("the stream ended early")?.call.ask {
            MasterRequest::Elected(leader) => {
                self.leader.send_replace(leader);
                json!("done")
            }
            MasterRequest::Worker { sizes } => {
                json!({ "worker": { "sizes": vec![INPUT_BYTES; sizes.len()] } })
            }
        };

        self.fleet.counts().messages += 2;
        frame::write(&mut stream, &response).await?;
        Ok(stream.close().await?)
    }

    async fn call(&self, net: &Net, ask: RpcRequest) -> Option<RpcResponse> {
        let call = Call {
            certificate: Some(self.admission.certificate.clone()),
            ask,
        };
        let response = rpc::call(net, self.leader(), &call, CALL_TIMEOUT)
            .await
            .ok();
        self.fleet.counts().messages += 2;

        if response.is_none() {
            sleep(RETRY_DELAY).await;
        }
        response
    }

    async fn subscribe(&self, net: &Net) {
        let cluster = &self.cluster;
        let peer = net.local_peer();
        let receipts = topics::receipts_topic(cluster);
        let refusals = format!("ipfs-kit/{cluster}/refusals/{peer}");
        let names = [
            topics::tasks_topic(cluster),
            format!("{receipts}/{peer}"),
            receipts,
            refusals,
        ];

        let read = |topic: String| async move {
            let Ok(mut messages) = net.gossip().subscribe(&topic, 64).await else {
                return;
            };
            while let Some(message) = messages.recv().await {
                message.accept();
            }
        };
        join_all(names.map(read)).await;
    }

    /// Follows the leader's roster. Returns if the leader's release has none.
    async fn keep_roster(&self, net: &Net) {
        loop {
            match net
                .streams()
                .open(self.leader(), &[ROSTER], Class::Control)
                .await
            {
                Ok((_, stream)) => drop(self.follow_roster(stream).await),
                Err(NetError::Unsupported { .. }) => return,
                Err(_) => {}
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn follow_roster(&self, mut stream: Stream) -> Result<(), Fail> {
        frame::write(
            &mut stream,
            &RosterOpening {
                certificate: &self.admission.certificate,
                digest: [0; 32],
            },
        )
        .await?;

        while frame::read_bytes(&mut stream, rpc::MAX_ANSWER_BYTES)
            .await?
            .is_some()
        {
            self.fleet.counts().messages += 1;
        }
        Ok(())
    }

    /// Reads the pins of the worker's groups, and reports them as copied.
    async fn poll_pins(&self, net: &Net) {
        let resources = Resources {
            disk_free: 1 << 40,
            disk_total: 1 << 40,
            cores: 2,
            ..Resources::default()
        };
        let mut report = Box::new(ReplicaReport {
            resources,
            ..ReplicaReport::default()
        });

        loop {
            let request = RpcRequest::Replicas {
                report: report.clone(),
                wait_ms: PINS_WAIT_MS,
            };
            let Some(RpcResponse::Replicas(held)) = self.call(net, request).await else {
                continue;
            };

            let mut copied = Vec::new();
            for group in held.groups {
                if report.groups.contains(&group) || self.copy_group(net, group.group).await {
                    copied.push(group);
                }
            }
            report.groups = copied;
            report.retries = held.retries;
            report.log = held.log;
        }
    }

    async fn copy_group(&self, net: &Net, group: Group) -> bool {
        let mut after = None;
        loop {
            let request = RpcRequest::Pins {
                group: Some(group),
                since: 0,
                after,
            };
            let Some(RpcResponse::Pins(page)) = self.call(net, request).await else {
                return false;
            };

            lock(&self.stored).extend(page.pins.into_iter().map(|(_, cid)| cid));
            after = page.next;
            if after.is_none() {
                return true;
            }
        }
    }

    async fn poll_settings(&self, net: &Net) {
        let mut known = None;
        loop {
            let request = RpcRequest::MemberValues {
                known,
                wait_ms: SETTINGS_WAIT_MS,
            };
            if let Some(RpcResponse::MemberValues(values)) = self.call(net, request).await {
                known = Some(values.revision);
            }
        }
    }
}
