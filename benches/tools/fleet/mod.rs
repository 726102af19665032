//! Simulated workers for real masters, shared by `tools workers` and the tests of the scheduler.
//!
//! Each has libp2p connections of its own and speaks the real protocols, but has no repo: it
//! remembers the CIDs of its pins, inputs and results. It runs the kinds `noop` and `simulated`. A
//! task takes as many milliseconds as its parameter `ms` says, and its result is the CID in the
//! parameter `result`.

mod duties;
mod session;

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use ipfs_kit_base::{Cid, Keypair, Multiaddr, PeerId, Role, Tasks, frame, random};
use ipfs_kit_cluster::{
    ClusterId, Token,
    rpc::{self, Admission, Call, JoinRequest, RpcRequest, RpcResponse},
    state::FEATURE_LEVEL,
};
use ipfs_kit_net::{Class, MemoryDhtStore, Net, NetOptions};

type Fail = Box<dyn std::error::Error + Send + Sync>;

const CONCURRENT_JOINS: usize = 32;
const MAX_JOIN_TRIES: u32 = 20;
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after a failed call, and between a crash and the next start.
const RETRY_DELAY: Duration = Duration::from_secs(1);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Totals over all workers.
#[derive(Default, Serialize)]
pub struct Counts {
    pub workers: usize,
    /// Sessions in which a heartbeat was acknowledged.
    pub open: usize,
    /// Sessions that have ended, but not by a restart.
    pub lost: usize,
    /// The longest that a heartbeat was overdue here. It shows when the simulation is too slow.
    pub most_late_ms: u64,
    /// Frames of sessions and calls, in both directions.
    pub messages: usize,
    /// Queries whether a worker stores an input.
    pub queries: usize,
    /// Queries for an input that the worker stored.
    pub held: usize,
    /// Attempts that were assigned.
    pub attempts: usize,
    /// Attempts whose worker stored the input.
    pub local: usize,
    /// The leader's queries and assignments for each input.
    #[serde(skip)]
    pub by_input: HashMap<Cid, usize>,
}

#[derive(Default)]
pub struct Options {
    /// The workers only keep their sessions, so that one machine can simulate more of them.
    pub sessions_only: bool,
    /// A worker that lacks an input does not answer the query for it.
    pub only_holders_answer: bool,
}

#[derive(Default)]
pub struct Fleet {
    options: Options,
    counts: Mutex<Counts>,
    /// No task ends while this is true.
    pub is_paused: watch::Sender<bool>,
    crash: Notify,
    tasks: Tasks,
}

/// The state that a worker keeps across a restart.
struct Worker {
    fleet: Arc<Fleet>,
    cluster: ClusterId,
    key: Keypair,
    storage_id: [u8; 16],
    admission: Admission,
    /// The master that the worker believes to be the leader.
    leader: watch::Sender<PeerId>,
    stored: Mutex<HashSet<Cid>>,
}

#[derive(Serialize, Deserialize)]
struct CallWithLevel<C> {
    level: u32,
    call: C,
}

impl Fleet {
    pub fn new(options: Options) -> Arc<Self> {
        Arc::new(Fleet {
            options,
            ..Fleet::default()
        })
    }

    pub fn counts(&self) -> MutexGuard<'_, Counts> {
        lock(&self.counts)
    }

    /// Adds workers until there are `wanted`.
    pub async fn grow(
        self: &Arc<Self>,
        address: &str,
        token: &str,
        wanted: usize,
    ) -> Result<(), Fail> {
        let address: Multiaddr = address.parse()?;
        let token: Token = token.parse()?;
        let present = self.counts().workers;

        let joins = stream::iter(present..wanted).map(|_| self.join(&address, &token));
        joins.buffer_unordered(CONCURRENT_JOINS).try_collect().await
    }

    /// Lets the workers that have run longest crash and start again.
    pub fn restart(&self, count: usize) {
        for _ in 0..count {
            self.crash.notify_one();
        }
    }

    async fn join(self: &Arc<Self>, address: &Multiaddr, token: &Token) -> Result<(), Fail> {
        let key = Keypair::generate_ed25519();
        let storage_id = random::bytes();
        let tasks = self.tasks.child();
        let net = start_net(&key, &tasks).await?;

        let peer_key = key.public().encode_protobuf();
        let request = JoinRequest {
            role: Role::Worker,
            storage_id,
            peer_key,
            addrs: Vec::new(),
        };

        let mut tries = 1;
        let (master, admission) = loop {
            match timeout(CALL_TIMEOUT, admit(&net, address, token, &request)).await {
                // A busy master resets streams, and real workers try again too.
                Err(_) | Ok(Err(_)) if tries < MAX_JOIN_TRIES => sleep(RETRY_DELAY).await,
                admitted => break admitted??,
            }
            tries += 1;
        };

        let leader = watch::Sender::new(master);
        let worker = Worker {
            fleet: self.clone(),
            cluster: token.cluster,
            key,
            storage_id,
            admission,
            leader,
            stored: Mutex::default(),
        };
        self.tasks.spawn("simulated worker", worker.run(net, tasks));
        self.counts().workers += 1;
        Ok(())
    }
}

async fn start_net(key: &Keypair, tasks: &Tasks) -> Result<Net, Fail> {
    let options = NetOptions {
        listen: Vec::new(),
        kad_server: false,
        ..NetOptions::new(key.clone())
    };
    Ok(Net::start(options, Arc::new(MemoryDhtStore::default()), tasks).await?)
}

/// Runs the join handshake. Returns the master's peer ID and the admission.
async fn admit(
    net: &Net,
    address: &Multiaddr,
    token: &Token,
    request: &JoinRequest,
) -> Result<(PeerId, Admission), Fail> {
    let master = net.peers().connect(address.clone()).await?;
    let (_, mut stream) = net
        .streams()
        .open(master, &[rpc::PROTOCOL], Class::Control)
        .await?;

    let call = Call {
        certificate: None,
        ask: RpcRequest::Join(request.clone()),
    };
    frame::write(
        &mut stream,
        &CallWithLevel {
            level: FEATURE_LEVEL,
            call,
        },
    )
    .await?;
    let RpcResponse::Challenge { nonce, .. } = rpc::read_answer(&mut stream, master).await? else {
        return Err("the address is not that of a master".into());
    };

    frame::write(
        &mut stream,
        &token.prove(&net.local_peer(), &request.storage_id, &nonce),
    )
    .await?;
    let RpcResponse::Admitted(admission) = rpc::read_answer(&mut stream, master).await? else {
        return Err("the master has not admitted the worker".into());
    };
    Ok((master, *admission))
}

impl Worker {
    async fn run(self, mut net: Net, mut tasks: Tasks) {
        loop {
            for master in &self.admission.masters {
                net.peers().add_address(master.peer, master.addrs.clone());
            }
            tokio::select! {
                () = self.keep_session(&net) => {}
                () = self.do_duties(&net), if !self.fleet.options.sessions_only => {}
                () = self.fleet.crash.notified() => {}
            }

            tasks.stop();
            sleep(RETRY_DELAY).await;
            tasks = self.fleet.tasks.child();
            // A worker that fails to restart shows as a missing session in the counts.
            let Ok(restarted) = start_net(&self.key, &tasks).await else {
                return;
            };
            net = restarted;
        }
    }

    fn leader(&self) -> PeerId {
        *self.leader.borrow()
    }
}
