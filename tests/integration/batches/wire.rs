//! A libp2p client that makes its batches from `proto/task.cddl`, without the product's code for
//! them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ciborium::{Value, cbor};
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use tokio::{sync::mpsc::Receiver, time::timeout};

use ipfs_kit_base::{Keypair, PeerId, Role, Tasks, frame, random, time};
use ipfs_kit_cluster::{
    Certificate, ReceiptBody, TaskId, TaskSpec, Token,
    model::SignedSpec,
    rpc::{self, Call, JoinRequest, RpcRequest, RpcResponse},
    state::FEATURE_LEVEL,
};
use ipfs_kit_net::{Class, Incoming, MemoryDhtStore, Net, NetOptions};
use ipfs_kit_tasks::topics::{Payload, read_receipts, read_specs};

use super::{PROOF_TAG, cluster};
use crate::common::Daemon;

const TIMEOUT: Duration = Duration::from_secs(60);
const REPUBLISH_INTERVAL: Duration = Duration::from_millis(300);

/// A leecher that submits tasks.
struct Author {
    net: Net,
    key: Keypair,
    certificate: Certificate,
    master: PeerId,
}

impl Author {
    async fn join(master: &Daemon, tasks: &Tasks) -> Author {
        let token: Token = master.join_token("leecher").parse().unwrap();

        let key = Keypair::generate_ed25519();
        let options = NetOptions {
            listen: Vec::new(),
            kad_server: false,
            ..NetOptions::new(key.clone())
        };
        let net = Net::start(options, Arc::new(MemoryDhtStore::default()), tasks)
            .await
            .unwrap();
        let master = net
            .peers()
            .connect(master.address().parse().unwrap())
            .await
            .unwrap();

        let storage_id = random::bytes();
        let join = JoinRequest {
            role: Role::Leecher,
            storage_id,
            peer_key: key.public().encode_protobuf(),
            addrs: vec![],
        };
        let (_, mut stream) = net
            .streams()
            .open(master, &[rpc::CLIENT_PROTOCOL], Class::Control)
            .await
            .unwrap();
        frame::write(
            &mut stream,
            &Call {
                certificate: None,
                ask: RpcRequest::Join(join),
            },
        )
        .await
        .unwrap();

        let RpcResponse::Challenge { nonce, .. } =
            rpc::read_answer(&mut stream, master).await.unwrap()
        else {
            panic!("no challenge")
        };
        frame::write(
            &mut stream,
            &token.prove(&net.local_peer(), &storage_id, &nonce),
        )
        .await
        .unwrap();
        let RpcResponse::Admitted(admission) = rpc::read_answer(&mut stream, master).await.unwrap()
        else {
            panic!("not admitted")
        };

        Author {
            net,
            key,
            certificate: admission.certificate,
            master,
        }
    }

    fn spec(&self, kind: &str) -> TaskSpec {
        TaskSpec {
            cluster: self.certificate.cluster(),
            author: self.certificate.peer,
            nonce: random::bytes(),
            kind: kind.into(),
            input: None,
            params: [].into(),
            not_after_ms: time::unix_ms() + 600_000,
            priority: 0,
        }
    }

    fn sign(&self, specs: &[TaskSpec]) -> Vec<u8> {
        self.key
            .sign(&root_message(
                specs.iter().map(|spec| spec.id().0.to_vec()).collect(),
            ))
            .unwrap()
    }

    fn message(&self, specs: &[TaskSpec], signature: Vec<u8>) -> Vec<u8> {
        let items = to_value(&specs);
        let certificate = to_value(&self.certificate);
        let batch = cbor!({
            "items" => items,
            "certificate" => certificate,
            "signature" => Value::Bytes(signature),
        });
        ipfs_kit_base::cbor::to_vec(
            &cbor!({"v" => 2, "salt" => random::u64(), "batch" => batch.unwrap()}).unwrap(),
        )
    }

    async fn subscribe(&self, name: &str) -> Receiver<Incoming> {
        let topic = format!(
            "ipfs-kit/{}/{name}/{}",
            self.certificate.cluster(),
            self.certificate.peer
        );
        self.net.gossip().subscribe(&topic, 256).await.unwrap()
    }

    /// Publishes messages until one arrives at `answers`.
    async fn exchange(
        &self,
        topic: &str,
        messages: &[Vec<u8>],
        answers: &mut Receiver<Incoming>,
    ) -> Vec<u8> {
        let topic = format!("ipfs-kit/{}/{topic}", self.certificate.cluster());
        loop {
            if let Ok(answer) = timeout(REPUBLISH_INTERVAL, answers.recv()).await {
                return answer.unwrap().data.to_vec();
            }
            for message in messages {
                // It fails until the master's subscription is known.
                let _ = self.net.gossip().publish(&topic, message.clone()).await;
            }
        }
    }

    async fn call(&self, ask: Value) -> Value {
        let protocols = ["/ipfs-kit/cluster/1.4.0"];
        let (_, mut stream) = self
            .net
            .streams()
            .open(self.master, &protocols, Class::Control)
            .await
            .unwrap();

        let call = cbor!({"certificate" => to_value(&self.certificate), "ask" => ask}).unwrap();
        frame::write(
            &mut stream,
            &cbor!({"level" => FEATURE_LEVEL, "call" => call}).unwrap(),
        )
        .await
        .unwrap();
        frame::read(&mut stream, 1 << 20).await.unwrap().unwrap()
    }
}

/// The bytes that a batch's signature covers: a tag and the Merkle root of the leaves.
fn root_message(mut level: Vec<Vec<u8>>) -> Vec<u8> {
    while level.len() > 1 {
        let parent = |pair: &[Vec<u8>]| match pair {
            [left, right] => Sha256::digest([&[1u8][..], left, right].concat()).to_vec(),
            _ => pair[0].clone(),
        };
        level = level.chunks(2).map(parent).collect();
    }
    [&b"ipfs-kit batch v1\0"[..], &level[0]].concat()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    ipfs_kit_base::cbor::from_slice(bytes, 1 << 20).unwrap()
}

fn to_value(value: &impl serde::Serialize) -> Value {
    decode(&ipfs_kit_base::cbor::to_vec(value))
}

/// Decodes the field at a dotted path.
fn field<T: DeserializeOwned>(mut value: &Value, path: &str) -> T {
    for name in path.split('.') {
        let entry = value
            .as_map()
            .and_then(|map| map.iter().find(|(key, _)| key.as_text() == Some(name)));
        value = &entry.unwrap_or_else(|| panic!("no {name} in {value:?}")).1;
    }
    decode(&ipfs_kit_base::cbor::to_vec(value))
}

/// The bodies of a batch of receipts, whose signature is checked.
fn receipts(batch: &Value) -> Vec<ReceiptBody> {
    let bodies: Vec<ReceiptBody> = field(batch, "items");
    let leaf = |body| {
        Sha256::digest(
            [
                &b"ipfs-kit task receipt v1\0"[..],
                &ipfs_kit_base::cbor::to_vec(body),
            ]
            .concat(),
        )
        .to_vec()
    };
    let signed = root_message(bodies.iter().map(leaf).collect());

    let certificate: Certificate = field(batch, "certificate");
    let key = libp2p::identity::PublicKey::try_decode_protobuf(&certificate.peer_key).unwrap();
    assert!(key.verify(&signed, &field::<serde_bytes::ByteBuf>(batch, "signature")));
    bodies
}

async fn publishes(author: &Author, master: &Daemon) {
    let mut answers = author.subscribe("receipts").await;
    let mut refusals = author.subscribe("refusals").await;

    let [first, second, pin, malformed, added, beside] =
        ["noop", "noop", "pin", "No Kind", "noop", "noop"].map(|kind| author.spec(kind));
    let good = [
        first.clone(),
        pin.clone(),
        first.clone(),
        malformed.clone(),
        second.clone(),
    ];
    let with_foreign = [
        beside.clone(),
        TaskSpec {
            author: author.master,
            ..author.spec("noop")
        },
    ];
    let too_many = vec![beside.clone(); 65];

    let messages = [
        author.message(
            &[&good[..], std::slice::from_ref(&added)].concat(),
            author.sign(&good),
        ),
        author.message(&with_foreign, author.sign(&with_foreign)),
        author.message(&too_many, author.sign(&too_many)),
        author.message(&[], author.sign(&good)),
        author.message(&good, author.sign(&good)),
    ];

    // The second round gets the same outcomes again.
    for _ in 0..2 {
        let mut ended = BTreeSet::new();
        while ended != BTreeSet::from([first.id(), second.id()]) {
            let message = decode(&author.exchange("batches", &messages, &mut answers).await);
            let bodies = receipts(&field(&message, "batch"));
            ended.extend(
                bodies
                    .iter()
                    .filter(|body| matches!(body, ReceiptBody::Outcome { .. }))
                    .map(ReceiptBody::task),
            );
        }
    }

    let mut refused = BTreeSet::new();
    while refused != BTreeSet::from([pin.id(), malformed.id()]) {
        let message = decode(&author.exchange("batches", &messages, &mut refusals).await);
        refused.insert(field::<TaskId>(
            &field::<Vec<Value>>(&message, "items")[0],
            "body.task",
        ));
    }

    assert_eq!(
        master.json(&["task", "status", &first.id().to_string()])["attempts"],
        1
    );
    for absent in [&added, &beside, &with_foreign[1], &pin] {
        master.fails(&["task", "status", &absent.id().to_string()]);
    }

    // A message of the released form gets receipts of that form.
    let single = author
        .spec("noop")
        .sign(author.certificate.clone(), &author.key)
        .unwrap();
    let messages = Payload::pack(vec![single], random::u64);
    while read_receipts(
        &author
            .exchange("submissions", &messages, &mut answers)
            .await,
        &first.cluster,
        0,
    )
    .is_err()
    {}
}

async fn calls(author: &Author) {
    let good = author.spec("noop");
    let foreign = TaskSpec {
        author: author.master,
        ..author.spec("noop")
    };
    let specs = to_value(&[good.clone(), author.spec("pin"), foreign, good.clone()]);
    let answer = author
        .call(cbor!({"batch" => {"submit" => specs}}).unwrap())
        .await;

    let tasks: Vec<Value> = field(&answer, "batch.tasks");
    assert_eq!(
        [1, 2].map(|at| field::<String>(&tasks[at], "error.kind")),
        ["denied", "denied"]
    );
    let bodies = receipts(&field(&answer, "batch.receipts"));
    assert!(
        bodies.len() == 2 && bodies[0] == bodies[1] && bodies[0].task() == good.id(),
        "{bodies:?}"
    );

    // One spec of a batch stands alone with its proof, except on the topics of single specs.
    let pair = [author.spec("noop"), good];
    let signature = [PROOF_TAG, &[1, 1], &pair[1].id().0, &author.sign(&pair)].concat();
    let proven = SignedSpec {
        spec: pair[0].clone(),
        certificate: author.certificate.clone(),
        signature,
    };
    let forged = SignedSpec {
        spec: author.spec("noop"),
        ..proven.clone()
    };

    let verify = |signed: &SignedSpec| signed.verify(&pair[0].cluster, time::unix_ms());
    assert_eq!(verify(&proven).unwrap(), pair[0].id());
    assert!(verify(&forged).is_err());
    assert!(
        read_specs(
            &Payload::pack(vec![proven], random::u64)[0],
            &pair[0].cluster,
            time::unix_ms()
        )
        .is_err()
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn masters_take_a_clients_batches_once_and_no_forged_or_forbidden_task() {
    let cluster = cluster(1);
    let master = &cluster.masters[0];

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let tasks = Tasks::new();
        let author = Author::join(master, &tasks).await;
        timeout(TIMEOUT, publishes(&author, master)).await.unwrap();
        timeout(TIMEOUT, calls(&author)).await.unwrap();
    });
}
