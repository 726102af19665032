// Command pubsub submits a task to an ipfs-kit cluster over gossipsub, checks the masters' signed receipts and prints the
// result. It uses libp2p and nothing of ipfs-kit: proto/task.cddl and docs/guides/tasks-over-pubsub.md are all it follows.
//
//	go run . -member MULTIADDR -token ipk1_… -kind word-count -input CID [-param KEY=VALUE]…
package main

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"maps"
	"math/big"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/ipfs/boxo/bitswap"
	"github.com/ipfs/boxo/bitswap/network/bsnet"
	"github.com/ipfs/boxo/blockservice"
	"github.com/ipfs/boxo/blockstore"
	"github.com/ipfs/boxo/files"
	"github.com/ipfs/boxo/ipld/merkledag"
	unixfile "github.com/ipfs/boxo/ipld/unixfs/file"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p"
	pubsub "github.com/libp2p/go-libp2p-pubsub"
	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
)

// The types of proto/task.cddl, with their fields in its order.
type (
	token struct {
		Cluster   []byte `cbor:"cluster"`
		ID        []byte `cbor:"id"`
		Role      string `cbor:"role"`
		ExpiresMs uint64 `cbor:"expires_ms"`
		Secret    []byte `cbor:"secret"`
	}
	certificate struct {
		ClusterKey []byte  `cbor:"cluster_key"`
		Peer       []byte  `cbor:"peer"`
		PeerKey    []byte  `cbor:"peer_key"`
		Node       *uint64 `cbor:"node"`
		Role       string  `cbor:"role"`
		Epoch      uint64  `cbor:"epoch"`
		IssuedMs   uint64  `cbor:"issued_ms"`
		ExpiresMs  *uint64 `cbor:"expires_ms"`
		Signature  []byte  `cbor:"signature"`
	}
	joinRequest struct {
		Role      string   `cbor:"role"`
		StorageID []byte   `cbor:"storage_id"`
		PeerKey   []byte   `cbor:"peer_key"`
		Addrs     [][]byte `cbor:"addrs"`
	}
	join struct {
		Join joinRequest `cbor:"join"`
	}
	call struct {
		Certificate *certificate `cbor:"certificate"`
		Ask         any          `cbor:"ask"`
	}
	tokenProof struct {
		ID        []byte `cbor:"id"`
		Ceiling   string `cbor:"ceiling"`
		ExpiresMs uint64 `cbor:"expires_ms"`
		Proof     []byte `cbor:"proof"`
	}
	member struct {
		Peer      []byte   `cbor:"peer"`
		Role      string   `cbor:"role"`
		Addresses [][]byte `cbor:"addresses"`
	}
	answer struct {
		Challenge *struct {
			Certificate certificate `cbor:"certificate"`
			Nonce       []byte      `cbor:"nonce"`
		} `cbor:"challenge"`
		Admitted *struct {
			Certificate certificate `cbor:"certificate"`
		} `cbor:"admitted"`
		Status *struct {
			Members []member `cbor:"members"`
		} `cbor:"status"`
		Elsewhere cbor.RawMessage `cbor:"elsewhere"`
		Error     *struct {
			Message string `cbor:"message"`
		} `cbor:"error"`
	}
	taskSpec struct {
		Cluster    []byte          `cbor:"cluster"`
		Author     []byte          `cbor:"author"`
		Nonce      []byte          `cbor:"nonce"`
		Kind       string          `cbor:"kind"`
		Input      any             `cbor:"input"` // the bytes of a CID, or nil
		Params     cbor.RawMessage `cbor:"params"`
		NotAfterMs uint64          `cbor:"not_after_ms"`
		Priority   uint8           `cbor:"priority"`
	}
	signedSpec struct {
		Spec        taskSpec    `cbor:"spec"`
		Certificate certificate `cbor:"certificate"`
		Signature   []byte      `cbor:"signature"`
	}
	message[T any] struct {
		V     uint8  `cbor:"v"`
		Salt  uint64 `cbor:"salt"`
		Items []T    `cbor:"items"`
	}
	receipt struct {
		Body        cbor.RawMessage `cbor:"body"`
		Certificate certificate     `cbor:"certificate"`
		Signature   []byte          `cbor:"signature"`
	}
	receiptBody struct {
		Accepted *struct {
			Task     []byte `cbor:"task"`
			LogIndex uint64 `cbor:"log_index"`
		} `cbor:"accepted"`
		Outcome *struct {
			Task   []byte  `cbor:"task"`
			State  string  `cbor:"state"`
			Result []byte  `cbor:"result"`
			Worker []byte  `cbor:"worker"`
			Error  *string `cbor:"error"`
		} `cbor:"outcome"`
	}
)

// Struct fields in their own order, and empty lists instead of null.
var encoding = must(cbor.EncOptions{NilContainers: cbor.NilContainerAsEmpty}.EncMode())

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func encode(value any) []byte { return must(encoding.Marshal(value)) }

func random(size int) []byte {
	out := make([]byte, size)
	must(rand.Read(out))
	return out
}

// signed is what a signature covers: the tag of the type, a zero byte, and the CBOR of the value.
func signed(tag string, value []byte) []byte { return append([]byte(tag+"\x00"), value...) }

func verified(publicKey, message, signature []byte) bool {
	key, err := crypto.UnmarshalPublicKey(publicKey)
	if err != nil {
		return false
	}
	ok, err := key.Verify(message, signature)
	return ok && err == nil
}

// certifies reports whether the cluster has signed a certificate.
func certifies(cluster []byte, shown certificate) bool {
	id, unsigned := sha256.Sum256(shown.ClusterKey), shown
	unsigned.Signature = nil
	return bytes.Equal(id[:], cluster) && verified(shown.ClusterKey, signed("ipfs-kit certificate v1", encode(unsigned)), shown.Signature)
}

// Frames: a big-endian length of four bytes, then CBOR.
func send(to io.Writer, value any) error {
	body := encode(value)
	_, err := to.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	return err
}

func receive(from io.Reader) (out answer, err error) {
	var size uint32
	if err = binary.Read(from, binary.BigEndian, &size); err != nil {
		return
	}
	if size > 4<<20 {
		return out, errors.New("the answer is too long")
	}
	body := make([]byte, size)
	if _, err = io.ReadFull(from, body); err == nil {
		err = cbor.Unmarshal(body, &out)
	}
	return
}

// becomeLeecher joins the cluster at a master: the right to submit tasks, and nothing to store or run.
func becomeLeecher(ctx context.Context, self host.Host, master peer.ID, admits token) (certificate, error) {
	var none certificate
	stream, err := self.NewStream(ctx, master, "/ipfs-kit/cluster/1.0.0")
	if err != nil {
		return none, err
	}
	defer stream.Close()
	publicKey := must(crypto.MarshalPublicKey(self.Peerstore().PubKey(self.ID())))
	storage := random(16)
	if err = send(stream, call{Ask: join{joinRequest{Role: "leecher", StorageID: storage, PeerKey: publicKey}}}); err != nil {
		return none, err
	}
	asked, err := receive(stream)
	switch {
	case err != nil:
		return none, err
	case asked.Error != nil:
		return none, errors.New(asked.Error.Message)
	case asked.Challenge == nil:
		return none, errors.New("this member is no master; give the address of one")
	case !certifies(admits.Cluster, asked.Challenge.Certificate):
		return none, errors.New("this peer is no member of the token's cluster")
	}
	mac := hmac.New(sha256.New, admits.Secret)
	for _, part := range [][]byte{[]byte("ipfs-kit join v1"), []byte(self.ID()), storage, asked.Challenge.Nonce} {
		mac.Write(binary.BigEndian.AppendUint32(nil, uint32(len(part))))
		mac.Write(part)
	}
	if err = send(stream, tokenProof{admits.ID, admits.Role, admits.ExpiresMs, mac.Sum(nil)}); err != nil {
		return none, err
	}
	admitted, err := receive(stream)
	switch {
	case err != nil:
		return none, err
	case admitted.Error != nil:
		return none, errors.New(admitted.Error.Message)
	case admitted.Admitted == nil:
		return none, errors.New("the master did not admit this node")
	}
	return admitted.Admitted.Certificate, nil
}

// members asks a master for the masters and workers of the cluster.
func members(ctx context.Context, self host.Host, master peer.ID, own certificate) ([]member, error) {
	stream, err := self.NewStream(ctx, master, "/ipfs-kit/cluster/1.0.0")
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	if err = send(stream, call{Certificate: &own, Ask: "status"}); err != nil {
		return nil, err
	}
	answered, err := receive(stream)
	switch {
	case err != nil:
		return nil, err
	case answered.Error != nil:
		return nil, errors.New(answered.Error.Message)
	case answered.Status == nil:
		return nil, errors.New("the master did not list the members")
	}
	return answered.Status.Members, nil
}

func (m member) connect(ctx context.Context, self host.Host) error {
	to := peer.AddrInfo{ID: peer.ID(m.Peer)}
	for _, bytes := range m.Addresses {
		if address, err := multiaddr.NewMultiaddrBytes(bytes); err == nil {
			to.Addrs = append(to.Addrs, address)
		}
	}
	return self.Connect(ctx, to)
}

type params map[string]string

func (p params) String() string { return "" }
func (p params) Set(pair string) error {
	key, value, found := strings.Cut(pair, "=")
	if !found || len(p) == 23 {
		return errors.New("write KEY=VALUE, at most 23 times")
	}
	p[key] = value
	return nil
}

// encode writes the keys in ascending order, because a Go map has none.
func (p params) encode() cbor.RawMessage {
	out := []byte{0xa0 + byte(len(p))}
	for _, key := range slices.Sorted(maps.Keys(p)) {
		out = append(append(out, encode(key)...), encode(p[key])...)
	}
	return out
}

// messageID names a message as members do: its author in base58, then its sequence number in decimal.
func messageID(message *pb.Message) string {
	return peer.ID(message.GetFrom()).String() + new(big.Int).SetBytes(message.GetSeqno()).String()
}

func main() {
	address := flag.String("member", "", "address of a master, with /p2p/")
	tokenText := flag.String("token", "", "what 'ipfs-kit cluster token create --role leecher' printed")
	kind := flag.String("kind", "noop", "kind of task")
	input := flag.String("input", "", "CID of the input")
	with := params{}
	flag.Var(with, "param", "KEY=VALUE for the task; may be repeated")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	var admits token
	text := must(base64.RawURLEncoding.DecodeString(strings.TrimPrefix(*tokenText, "ipk1_")))
	if err := cbor.Unmarshal(text, &admits); err != nil {
		log.Fatalf("-token is no token: %v", err)
	}
	// It must not listen: gossipsub and Bitswap would pass the cluster's messages and blocks on to any peer that connects.
	self := must(libp2p.New(libp2p.NoListenAddrs))
	// Members close the stream after a larger message.
	gossip := must(pubsub.NewGossipSub(ctx, self, pubsub.WithMaxMessageSize(64<<10), pubsub.WithMessageIdFn(messageID)))
	// Before the connection, because Bitswap learns of peers when they connect.
	store := blockstore.NewBlockstore(dssync.MutexWrap(datastore.NewMapDatastore()))
	dag := merkledag.NewDAGService(blockservice.New(store, bitswap.New(ctx, bsnet.NewFromIpfsHost(self), nil, store)))
	master := must(peer.AddrInfoFromString(*address))
	if err := self.Connect(ctx, *master); err != nil {
		log.Fatal(err)
	}
	own := must(becomeLeecher(ctx, self, master.ID, admits))
	// Receipts then arrive even if one master stops.
	known := must(members(ctx, self, master.ID, own))
	for _, other := range known {
		if other.Role == "master" {
			go other.connect(ctx, self)
		}
	}

	// The time in the nonce lets a full cluster drop the record early, so that a flow of tasks never fills it.
	nonce := append(binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixMilli())), random(8)...)
	spec := taskSpec{
		Cluster: admits.Cluster, Author: []byte(self.ID()), Nonce: nonce, Kind: *kind, Params: with.encode(),
		NotAfterMs: uint64(time.Now().Add(time.Hour).UnixMilli()),
	}
	if *input != "" {
		spec.Input = must(cid.Decode(*input)).Bytes()
	}
	unsigned := signed("ipfs-kit task spec v1", encode(spec))
	id := sha256.Sum256(unsigned)
	signature := must(self.Peerstore().PrivKey(self.ID()).Sign(unsigned))
	task := signedSpec{Spec: spec, Certificate: own, Signature: signature}

	cluster := "b" + strings.ToLower(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(admits.Cluster))
	tasks := must(gossip.Join("ipfs-kit/" + cluster + "/tasks"))
	receipts := must(must(gossip.Join("ipfs-kit/" + cluster + "/receipts")).Subscribe())
	// Repeated until the task has ended, because gossip may lose the task or a receipt. The salt makes each message new.
	go func() {
		for ctx.Err() == nil {
			salt := binary.BigEndian.Uint64(random(8))
			if err := tasks.Publish(ctx, encode(message[signedSpec]{V: 1, Salt: salt, Items: []signedSpec{task}})); err != nil {
				log.Print(err)
			}
			time.Sleep(time.Second)
		}
	}()
	result, worker := outcome(ctx, receipts, admits.Cluster, id[:])
	if result == nil {
		return
	}
	// Only the worker has it, and that may have joined meanwhile.
	if current, err := members(ctx, self, master.ID, own); err == nil {
		known = current
	}
	at := slices.IndexFunc(known, func(m member) bool { return bytes.Equal(m.Peer, worker) })
	if at < 0 {
		log.Fatalf("%s has the result %s, but is no member any more", peer.ID(worker), must(cid.Cast(result)))
	}
	if err := known[at].connect(ctx, self); err != nil {
		log.Fatalf("the worker with the result %s cannot be reached: %v", must(cid.Cast(result)), err)
	}
	root := must(dag.Get(ctx, must(cid.Cast(result))))
	if file, is := must(unixfile.NewUnixfsFile(ctx, dag, root)).(files.File); is {
		must(io.Copy(os.Stdout, file))
	}
}

// outcome waits for the receipts of a task; returns the result's CID, or nil without a result, and the worker.
func outcome(ctx context.Context, receipts *pubsub.Subscription, cluster, task []byte) (result, worker []byte) {
	accepted := false
	for {
		var heard message[receipt]
		if err := cbor.Unmarshal(must(receipts.Next(ctx)).Data, &heard); err != nil {
			continue
		}
		for _, receipt := range heard.Items {
			var body receiptBody
			by := receipt.Certificate
			if !certifies(cluster, by) || by.Role != "master" ||
				!verified(by.PeerKey, signed("ipfs-kit task receipt v1", receipt.Body), receipt.Signature) ||
				cbor.Unmarshal(receipt.Body, &body) != nil {
				continue
			}
			if body.Accepted != nil && bytes.Equal(body.Accepted.Task, task) && !accepted {
				accepted = true
				fmt.Fprintf(os.Stderr, "accepted at log index %d\n", body.Accepted.LogIndex)
			}
			if body.Outcome != nil && bytes.Equal(body.Outcome.Task, task) {
				if body.Outcome.State != "completed" {
					reason := "no reason was given"
					if body.Outcome.Error != nil {
						reason = *body.Outcome.Error
					}
					log.Fatalf("the task is %s: %s", body.Outcome.State, reason)
				}
				return body.Outcome.Result, body.Outcome.Worker
			}
		}
	}
}
