package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path"
	"time"

	"github.com/ipfs/boxo/bitswap"
	bsnet "github.com/ipfs/boxo/bitswap/network/bsnet"
	"github.com/ipfs/boxo/blockservice"
	"github.com/ipfs/boxo/blockstore"
	"github.com/ipfs/boxo/ipld/merkledag"
	uio "github.com/ipfs/boxo/ipld/unixfs/io"
	"github.com/ipfs/boxo/ipns"
	ipfspath "github.com/ipfs/boxo/path"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/libp2p/go-libp2p/p2p/discovery/mdns"
	"github.com/libp2p/go-libp2p/p2p/host/autorelay"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	libp2pnoise "github.com/libp2p/go-libp2p/p2p/security/noise"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"
)

type object = map[string]any

// HandlePeerFound dials a peer that mDNS has found.
func (n node) HandlePeerFound(info peer.AddrInfo) { _ = n.host.Connect(context.Background(), info) }

// daemon runs a node with a DHT until it is killed. tests/interop/peers.sh describes its environment.
func daemon(ctx context.Context, listen []string) {
	options := []libp2p.Option{libp2p.UserAgent("gopeer/1"), libp2p.ListenAddrStrings(listen...)}
	switch os.Getenv("SECURITY") {
	case "noise":
		options = append(options, libp2p.Security(libp2pnoise.ID, libp2pnoise.New))
	case "tls":
		options = append(options, libp2p.Security(libp2ptls.ID, libp2ptls.New))
	}
	// AutoRelay gets its relay once the host listens: a dial from another port would not reveal the public address.
	relays := make(chan peer.AddrInfo, 1)
	dhtOptions := []dht.Option{dht.Mode(dht.ModeServer)}
	switch os.Getenv("ROLE") {
	case "local":
		dhtOptions = append(dhtOptions, dht.ProtocolExtension("/lan"))
	case "server":
		options = append(options, libp2p.ForceReachabilityPublic(), libp2p.EnableRelayService(), libp2p.EnableAutoNATv2())
	case "public":
		dhtOptions = []dht.Option{dht.Mode(dht.ModeClient)}
		options = append(options, libp2p.ForceReachabilityPrivate(), libp2p.EnableHolePunching(),
			libp2p.EnableAutoRelayWithPeerSource(func(context.Context, int) <-chan peer.AddrInfo { return relays }, autorelay.WithMinCandidates(1)))
	}
	h := must(libp2p.New(options...))
	table := must(dht.New(h, dhtOptions...))
	store := blockstore.NewBlockstore(dssync.MutexWrap(datastore.NewMapDatastore()))
	exchange := bitswap.New(ctx, bsnet.NewFromIpfsHost(h), table, store)
	n := node{host: h, dag: merkledag.NewDAGService(blockservice.New(store, exchange))}
	if relay := os.Getenv("RELAY"); relay != "" {
		relays <- *must(peer.AddrInfoFromString(relay))
	}
	if os.Getenv("MDNS") != "" {
		if err := mdns.NewMdnsService(h, "", n).Start(); err != nil {
			fail(err)
		}
	}
	n.serveRPC(table)
}

// serveRPC serves a few routes of Kubo's RPC API on 127.0.0.1:5001. A malformed argument ends the process.
func (n node) serveRPC(table *dht.IpfsDHT) {
	h := n.host
	route := func(name string, handle func(ctx context.Context, arg string, file io.Reader) (any, error)) {
		http.HandleFunc("/api/v0/"+name, func(w http.ResponseWriter, r *http.Request) {
			file, _, _ := r.FormFile("file")
			reply, err := handle(r.Context(), r.FormValue("arg"), file)
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			} else if content, ok := reply.(io.Reader); ok {
				_, _ = io.Copy(w, content)
			} else {
				_ = json.NewEncoder(w).Encode(reply)
			}
		})
	}
	route("id", func(_ context.Context, arg string, _ io.Reader) (any, error) {
		if arg == "" {
			return object{"ID": h.ID(), "Addresses": h.Addrs(), "Protocols": h.Mux().Protocols()}, nil
		}
		id := must(peer.Decode(arg))
		agent, err := h.Peerstore().Get(id, "AgentVersion")
		return object{"AgentVersion": agent}, err
	})
	route("swarm/connect", func(ctx context.Context, arg string, _ io.Reader) (any, error) {
		return nil, h.Connect(ctx, *must(peer.AddrInfoFromString(arg)))
	})
	route("ping", func(ctx context.Context, arg string, _ io.Reader) (any, error) {
		result := <-ping.Ping(ctx, h, must(peer.Decode(arg)))
		return object{"Success": true, "Time": result.RTT}, result.Error
	})
	route("add", func(ctx context.Context, _ string, file io.Reader) (any, error) {
		return object{"Hash": n.addFile(ctx, file).Cid().String()}, nil
	})
	route("cat", func(ctx context.Context, arg string, _ io.Reader) (any, error) {
		root, err := n.dag.Get(ctx, must(cid.Decode(arg)))
		if err != nil {
			return nil, err
		}
		return uio.NewDagReader(ctx, root, n.dag)
	})
	route("routing/provide", func(ctx context.Context, arg string, _ io.Reader) (any, error) {
		return nil, table.Provide(ctx, must(cid.Decode(arg)), true)
	})
	route("routing/findprovs", func(ctx context.Context, arg string, _ io.Reader) (any, error) {
		providers, err := table.FindProviders(ctx, must(cid.Decode(arg)))
		return object{"Type": routing.Provider, "Responses": append([]peer.AddrInfo{}, providers...)}, err
	})
	route("routing/get", func(ctx context.Context, arg string, _ io.Reader) (any, error) {
		value, err := table.GetValue(ctx, string(must(ipns.NameFromString(path.Base(arg))).RoutingKey()))
		return object{"Type": routing.Value, "Extra": value}, err
	})
	route("name/publish", func(ctx context.Context, arg string, _ io.Reader) (any, error) {
		entry := must(ipns.NewRecord(h.Peerstore().PrivKey(h.ID()), must(ipfspath.NewPath(arg)), 1, time.Now().Add(time.Hour), time.Minute))
		return nil, table.PutValue(ctx, string(ipns.NameFromPeer(h.ID()).RoutingKey()), must(ipns.MarshalRecord(entry)))
	})
	listener := must(net.Listen("tcp", "127.0.0.1:5001"))
	fmt.Println("Daemon is ready")
	fail(http.Serve(listener, nil))
}
