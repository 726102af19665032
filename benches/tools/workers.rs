//! Simulates thousands of workers for a real leader: `workers ADDRESS TOKEN`. Driven by `benches/leader.py`.
//!
//! Each has a libp2p connection of its own, joins, subscribes to the cluster's topics, keeps a session and polls for pins
//! and settings. It has no repo, and completes every task at once. Each line of standard input is the number of workers to
//! have; the reply is a line with the open sessions, the sessions that have ended, and the messages so far.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{AsyncReadExt, StreamExt, TryStreamExt, stream};
use ipfs_kit::{
    base::{Keypair, Multiaddr, PeerId, Role, Tasks, frame, random},
    cluster::{
        Certificate, Outcome, Token,
        model::resources::Resources,
        replication::wire::ReplicaReport,
        rpc::{self, Call, JoinRequest, RpcRequest, RpcResponse},
        session::wire::{self, ToLeader, ToWorker},
        tasks::topics,
    },
    net::{Class, MemoryDhtStore, Net, NetOptions},
};
use serde::Serialize;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

use crate::Fail;

const CONCURRENT_JOINS: usize = 32;
const MAX_JOIN_TRIES: u32 = 20;
/// These four are as in a real worker.
const PREFETCHES: &str = "#ipfs-kit.prefetch";
const PINS_WAIT_MS: u32 = 10_000;
const SETTINGS_WAIT_MS: u32 = 20_000;
const ACK_TIMEOUT: Duration = Duration::from_millis(2 * wire::BEAT_MS + 500);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

static OPENED: AtomicU64 = AtomicU64::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);
/// Frames of sessions and calls, in both directions.
static MESSAGES: AtomicU64 = AtomicU64::new(0);

struct Worker {
    net: Net,
    leader: PeerId,
    certificate: Certificate,
    storage_id: [u8; 16],
}

#[derive(Serialize)]
struct CallWithLevel {
    level: u32,
    call: Call,
}

async fn admit(
    net: &Net,
    address: &Multiaddr,
    token: &Token,
    request: &JoinRequest,
) -> Result<(PeerId, Certificate), Fail> {
    let leader = net.peers().connect(address.clone()).await?;
    let (_, mut stream) = net.streams().open(leader, &[rpc::PROTOCOL_1_1], Class::Control).await?;
    let call = Call { certificate: None, ask: RpcRequest::Join(request.clone()) };
    frame::write(&mut stream, &CallWithLevel { level: ipfs_kit::cluster::state::FEATURE_LEVEL, call }).await?;
    let RpcResponse::Challenge { nonce, .. } = rpc::read_answer(&mut stream, leader).await? else {
        return Err("the address is not that of a master".into());
    };
    frame::write(&mut stream, &token.prove(&net.local_peer(), &request.storage_id, &nonce)).await?;
    let RpcResponse::Admitted(admission) = rpc::read_answer(&mut stream, leader).await? else {
        return Err("the master has not admitted the worker".into());
    };
    Ok((leader, admission.certificate))
}

impl Worker {
    async fn join(address: &Multiaddr, token: &Token, tasks: &Tasks) -> Result<Worker, Fail> {
        let (key, storage_id) = (Keypair::generate_ed25519(), random::bytes());
        let request =
            JoinRequest { role: Role::Worker, storage_id, peer_key: key.public().encode_protobuf(), addrs: vec![] };
        let options = NetOptions { listen: Vec::new(), kad_server: false, ..NetOptions::new(key) };
        let net = Net::start(options, Arc::new(MemoryDhtStore::default()), tasks).await?;
        let mut tries = 1;
        let (leader, certificate) = loop {
            match admit(&net, address, token, &request).await {
                // A busy master resets streams, and real workers try again too.
                Err(_) if tries < MAX_JOIN_TRIES => sleep(RETRY_PAUSE).await,
                admitted => break admitted?,
            }
            tries += 1;
        };
        for topic in [topics::tasks_topic(&token.cluster), topics::receipts_topic(&token.cluster)] {
            let messages = ReceiverStream::new(net.gossip().subscribe(&topic, 64).await?);
            tokio::spawn(messages.for_each(async |message| message.accept()));
        }
        Ok(Worker { net, leader, certificate, storage_id })
    }

    async fn work(self) {
        self.call(RpcRequest::Hello { addrs: Vec::new(), storage_id: self.storage_id }).await;
        let sessions = async {
            loop {
                let _ = self.session().await;
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::join!(sessions, self.poll_pins(), self.poll_settings());
    }

    async fn call(&self, ask: RpcRequest) -> Option<RpcResponse> {
        let call = Call { certificate: Some(self.certificate.clone()), ask };
        let response = rpc::call(&self.net, self.leader, &call, CALL_TIMEOUT).await.ok();
        MESSAGES.fetch_add(2, Relaxed);
        if response.is_none() {
            sleep(RETRY_PAUSE).await;
        }
        response
    }

    /// Reports every group that it is given as copied.
    async fn poll_pins(&self) {
        let resources = Resources { disk_free: 1 << 40, disk_total: 1 << 40, cores: 2, ..Resources::default() };
        let mut report = Box::new(ReplicaReport { resources, ..ReplicaReport::default() });
        loop {
            let request = RpcRequest::Replicas { report: report.clone(), wait_ms: PINS_WAIT_MS };
            if let Some(RpcResponse::Replicas(held)) = self.call(request).await {
                (report.groups, report.retries, report.log) = (held.groups, held.retries, held.log);
            }
        }
    }

    async fn poll_settings(&self) {
        let mut known = None;
        loop {
            let request = RpcRequest::MemberValues { known, wait_ms: SETTINGS_WAIT_MS };
            if let Some(RpcResponse::MemberValues(values)) = self.call(request).await {
                known = Some(values.revision);
            }
        }
    }

    /// Holds a session until the leader ends it or falls silent.
    async fn session(&self) -> Result<(), Fail> {
        let (_, mut stream) = self.net.streams().open(self.leader, &[wire::PROTOCOL], Class::Control).await?;
        let hello = ToLeader::Hello {
            certificate: Box::new(self.certificate.clone()),
            storage_id: self.storage_id,
            kinds: vec!["noop".into(), PREFETCHES.into()],
            capacity: 2,
            addrs: Vec::new(),
            running: Vec::new(),
        };
        frame::write(&mut stream, &hello).await?;
        let Some(ToWorker::Welcome { .. }) = frame::read(&mut stream, wire::MAX_FRAME_BYTES).await? else {
            return Err("the session was refused".into());
        };
        OPENED.fetch_add(1, Relaxed);
        let ((mut reader, mut writer), (up, mut ups)) = (stream.split(), mpsc::channel(64));
        let beating = async {
            for seq in 1.. {
                let _ = up.send(ToLeader::Beat { seq, running: Vec::new() }).await;
                sleep(Duration::from_millis(wire::BEAT_MS)).await;
            }
        };
        let answering = async {
            while let Ok(Ok(Some(down))) = timeout(ACK_TIMEOUT, frame::read(&mut reader, wire::MAX_FRAME_BYTES)).await {
                let seq = MESSAGES.fetch_add(1, Relaxed);
                if let ToWorker::Assign { task, fence, .. } = down {
                    let outcome = Outcome::Success { result: None, bytes: 0 };
                    let _ = up.send(ToLeader::Complete { seq, task, fence, outcome }).await;
                }
            }
        };
        let writing = async {
            while let Some(message) = ups.recv().await
                && frame::write(&mut writer, &message).await.is_ok()
            {
                MESSAGES.fetch_add(1, Relaxed);
            }
        };
        tokio::select! { () = beating => {}, () = answering => {}, () = writing => {} }
        ENDED.fetch_add(1, Relaxed);
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let [address, token] = *arguments else { return Err("usage: workers ADDRESS TOKEN".into()) };
    let (address, token, tasks) = (address.parse()?, token.parse()?, Tasks::new());
    let (mut lines, mut count) = (BufReader::new(tokio::io::stdin()).lines(), 0);
    while let Some(line) = lines.next_line().await? {
        let wanted: usize = line.parse()?;
        let joins = stream::iter(count..wanted).map(|_| Worker::join(&address, &token, &tasks));
        let mut joins = joins.buffer_unordered(CONCURRENT_JOINS);
        while let Some(worker) = joins.try_next().await? {
            tokio::spawn(worker.work());
            count += 1;
        }
        let [opened, ended, messages] = [&OPENED, &ENDED, &MESSAGES].map(|counter| counter.load(Relaxed));
        println!("{} {ended} {messages}", opened - ended);
    }
    Ok(())
}
