//! The rows of the route table for `/api/v0`.

use ipfs_kit_base::MAX_BLOCK_BYTES;

use super::{
    add, bitswap, block, bootstrap, id, ls, peering, pin, ping, provide, read, routing, swarm,
};
use crate::http::{
    model::{
        AddEvent, BlockReply, LsReply, PinEvent, PinLine, PinList, PinVerifyLine, RoutingEvent,
        dag::Removed,
    },
    route::{
        BODY_LIMIT_BYTES, Group, Route,
        Scope::{Admin, Read, Write},
    },
};

/// Titles and rows, in the order of the reference page.
pub(in crate::http) const GROUPS: &[Group] = &[
    ("Content", content),
    ("Content", super::refs::rows),
    ("Files tree", super::files::rows),
    ("Pins", pins),
    ("Pins", super::pin_remote::rows),
    ("Blocks", blocks),
    ("DAGs", super::dag::rows),
    ("CIDs", super::cid::rows),
    ("CIDs", super::multibase::rows),
    ("Names and keys", super::name::rows),
    ("Names and keys", super::key::rows),
    ("Repo", super::repo::rows),
    ("Settings and statistics", super::config::rows),
    ("Settings and statistics", super::stats::rows),
    ("Settings and statistics", super::commands::rows),
    ("Log", super::log::rows),
    ("Cluster, with Kubo's arguments", super::cluster::rows),
    ("Peers", peers),
    ("Pubsub", super::pubsub::rows),
    ("Network settings", network_settings),
    ("Routing and Bitswap", routing),
];

/// The body limit of `block/put`: eight blocks of the largest size, and the form around them.
const PUT_BYTES: usize = 8 * MAX_BLOCK_BYTES + 64 * 1024;

fn content() -> Vec<Route> {
    vec![
        Route::post("/api/v0/add", Write, "Add files and folders", add::add)
            .flag("pin", "Pin the roots; true by default")
            .text("pin-name", "Name of the pins")
            .text(
                "to-files",
                "Also copy the roots to this path of the files tree",
            )
            .flag("wrap-with-directory", "Wrap the roots in a directory")
            .flag("only-hash", "Compute the CIDs and store nothing")
            .flag("progress", "Send lines with the bytes read so far")
            .flag("silent", "Send no lines for added content")
            .flag("roots-only", "Send no lines for the entries of folders")
            .flag(
                "for-push",
                "Keep the named roots for a push or a job, for a minute at most, and announce them to members only",
            )
            .text("profile", "A named set of import parameters")
            .number("cid-version", "0 or 1")
            .text("hash", "Hash function")
            .text("chunker", "Chunker, such as `size-262144`")
            .flag("raw-leaves", "Store leaves as raw blocks")
            .flag("trickle", "Use the trickle layout")
            .flag("inline", "Put small blocks into their CIDs")
            .number("inline-limit", "Maximum size of an inlined block in bytes")
            .number("max-file-links", "Maximum number of links in a file node")
            .number(
                "max-directory-links",
                "Maximum number of entries in a directory before it is sharded",
            )
            .number("max-hamt-fanout", "Width of a sharded directory")
            .flag("empty-dirs", "Keep empty directories; true by default")
            .flag("preserve-mode", "Store the permissions of the parts")
            .flag(
                "preserve-mtime",
                "Store the modification times of the parts",
            )
            .text("mode", "Permissions to store")
            .integer("mtime", "Modification time to store, in seconds since 1970")
            .number("mtime-nsecs", "Nanoseconds of `mtime`")
            .upload()
            .lines::<AddEvent>(),
        Route::post("/api/v0/cat", Read, "Read files", read::cat)
            .args("CIDs or paths")
            .number("offset", "First byte")
            .number("length", "Maximum number of bytes")
            // Each file stays open during the response, so the limit is lower.
            .body_limit(BODY_LIMIT_BYTES)
            .bytes("text/plain"),
        Route::post(
            "/api/v0/get",
            Read,
            "Download a file or folder as a tar archive",
            read::get,
        )
        .arg("A CID or path")
        .flag(
            "archive",
            "With `compress`, put a single file into an archive too",
        )
        .flag("compress", "Compress with gzip")
        .integer("compression-level", "1 to 9")
        .bytes("application/x-tar")
        .bytes("application/gzip"),
        Route::post("/api/v0/ls", Read, "List the entries of folders", ls::ls)
            .args("CIDs or paths")
            .flag(
                "resolve-type",
                "Fetch entries for their types; true by default",
            )
            .flag("size", "Fetch entries for their sizes; true by default")
            .flag("stream", "Send a line for each entry, unsorted")
            .lines::<LsReply>(),
    ]
}

fn pins() -> Vec<Route> {
    vec![
        Route::post("/api/v0/pin/add", Write, "Fetch and pin DAGs", pin::add)
            .args("CIDs or paths")
            .flag("recursive", "Pin the whole DAG; true by default")
            .text("name", "Name of the pins")
            .flag(
                "outside",
                "In a private cluster, also ask other peers, routers and gateways",
            )
            .flag("progress", "Send lines with the blocks fetched so far")
            .lines::<PinEvent>(),
        Route::post("/api/v0/pin/rm", Write, "Remove pins", pin::remove)
            .args("CIDs or paths")
            .flag("recursive", "Remove recursive pins too; true by default")
            .flag(
                "explain",
                "Name the CID that is not pinned, in place of Kubo's exact message",
            ),
        Route::post("/api/v0/pin/ls", Read, "List pins", pin::list)
            .args("Only these CIDs or paths")
            .optional()
            .choice(
                "type",
                &["all", "recursive", "direct", "indirect"],
                "Type of the pins",
            )
            .flag("names", "Include the pins' names")
            .text("name", "Only pins whose names contain this")
            .flag("stream", "Send a line for each pin")
            .json::<PinList>()
            .lines::<PinLine>(),
        Route::post(
            "/api/v0/pin/update",
            Write,
            "Move a pin to another root",
            pin::update,
        )
        .args("The old and the new root")
        .flag("unpin", "Remove the old pin; true by default"),
        Route::post(
            "/api/v0/pin/verify",
            Read,
            "Check that pinned DAGs are complete",
            pin::verify,
        )
        .args("Only these pins")
        .optional()
        .flag("verbose", "List complete pins too")
        .flag("quiet", "Do not list the bad blocks")
        .lines::<PinVerifyLine>(),
    ]
}

fn blocks() -> Vec<Route> {
    vec![
        Route::post("/api/v0/block/get", Read, "Read a block", block::get)
            .arg("A CID or path")
            .bytes("application/vnd.ipld.raw"),
        Route::post("/api/v0/block/put", Write, "Store blocks", block::put)
            .text("cid-codec", "Codec; `raw` by default")
            .text("mhtype", "Hash function; `sha2-256` by default")
            .flag("pin", "Pin the blocks")
            .flag("allow-big-block", "Accept blocks of up to 4 MiB")
            .body_limit(PUT_BYTES)
            .lines::<BlockReply>(),
        Route::post(
            "/api/v0/block/stat",
            Read,
            "Show the size of a block",
            block::stat,
        )
        .arg("A CID or path"),
        Route::post(
            "/api/v0/block/rm",
            Write,
            "Remove unpinned blocks",
            block::remove,
        )
        .args("The CIDs")
        .flag("force", "Ignore missing blocks")
        .flag("quiet", "List failures only")
        .lines::<Removed>(),
    ]
}

/// Routes that dial an address of the caller's choice need `admin`, like those that fetch a URL.
fn peers() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/id",
            Read,
            "Show the identity of this node or a peer",
            id::id,
        )
        .arg("A peer ID")
        .optional()
        .text("peerid-base", "Multibase of the peer ID"),
        // Kubo's command line calls it before other routes.
        Route::post("/api/v0/version", Read, "Show the version", id::version).any_scope(),
        Route::post(
            "/api/v0/ping",
            Admin,
            "Measure round trips to a peer",
            ping::ping,
        )
        .arg("A peer ID or multiaddress")
        .number("count", "Number of pings; 10 by default")
        .lines::<ping::PingLine>(),
        Route::post(
            "/api/v0/swarm/peers",
            Read,
            "List connected peers",
            swarm::peers,
        )
        .flag("latency", "Include round-trip times")
        .flag("direction", "Include which side dialled")
        .flag("identify", "Include agents and protocols")
        .flag("verbose", "Include all of these"),
        Route::post(
            "/api/v0/swarm/connect",
            Admin,
            "Connect to peers",
            swarm::connect,
        )
        .args("Multiaddresses"),
        Route::post(
            "/api/v0/swarm/disconnect",
            Admin,
            "Disconnect from peers",
            swarm::disconnect,
        )
        .args("Multiaddresses or peer IDs"),
        Route::post(
            "/api/v0/swarm/addrs",
            Read,
            "List the known addresses of peers",
            swarm::addrs,
        ),
        Route::post(
            "/api/v0/swarm/addrs/listen",
            Read,
            "List the listen addresses",
            swarm::listen_addrs,
        ),
        Route::post(
            "/api/v0/swarm/addrs/local",
            Read,
            "List the announced addresses",
            swarm::local_addrs,
        )
        .flag("id", "Append the peer ID"),
        Route::post(
            "/api/v0/swarm/addrs/autonat",
            Read,
            "Show which addresses are reachable",
            swarm::autonat,
        ),
        Route::post(
            "/api/v0/swarm/resources",
            Read,
            "Show connections, streams and their limits",
            swarm::resources,
        ),
    ]
}

fn network_settings() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/swarm/filters",
            Admin,
            "List address filters",
            swarm::filters,
        )
        .unaudited(),
        Route::post(
            "/api/v0/swarm/filters/add",
            Admin,
            "Add address filters",
            swarm::add_filters,
        )
        .args("Ranges such as `/ip4/10.0.0.0/ipcidr/8`"),
        Route::post(
            "/api/v0/swarm/filters/rm",
            Admin,
            "Remove address filters",
            swarm::remove_filters,
        )
        .args("Ranges, or `all`"),
        Route::post(
            "/api/v0/swarm/peering/ls",
            Admin,
            "List the peers that stay connected",
            peering::list,
        )
        .unaudited(),
        Route::post(
            "/api/v0/swarm/peering/add",
            Admin,
            "Stay connected to peers",
            peering::add,
        )
        .args("Multiaddresses with `/p2p/PEER`")
        .lines::<peering::PeeringLine>(),
        Route::post(
            "/api/v0/swarm/peering/rm",
            Admin,
            "Stop reconnecting to peers",
            peering::remove,
        )
        .args("Peer IDs")
        .lines::<peering::PeeringLine>(),
        Route::post(
            "/api/v0/bootstrap",
            Admin,
            "The same as `bootstrap/list`",
            bootstrap::list,
        )
        .unaudited(),
        Route::post(
            "/api/v0/bootstrap/list",
            Admin,
            "List bootstrap peers",
            bootstrap::list,
        )
        .unaudited(),
        Route::post(
            "/api/v0/bootstrap/add",
            Admin,
            "Add bootstrap peers",
            bootstrap::add,
        )
        .args("Multiaddresses with `/p2p/PEER`"),
        Route::post(
            "/api/v0/bootstrap/add/default",
            Admin,
            "Add the public bootstrap peers",
            bootstrap::add_default,
        ),
        Route::post(
            "/api/v0/bootstrap/rm",
            Admin,
            "Remove bootstrap peers",
            bootstrap::remove,
        )
        .args("Multiaddresses or peer IDs")
        .optional()
        .flag("all", "Remove all"),
        Route::post(
            "/api/v0/bootstrap/rm/all",
            Admin,
            "Remove all bootstrap peers",
            bootstrap::remove_all,
        ),
    ]
}

fn routing() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/routing/findprovs",
            Read,
            "Find the providers of a CID",
            routing::find_providers,
        )
        .arg("The CID")
        .number(
            "num-providers",
            "Maximum number of providers; 20 by default",
        )
        .lines::<RoutingEvent>(),
        Route::post(
            "/api/v0/routing/findpeer",
            Read,
            "Find the addresses of a peer",
            routing::find_peer,
        )
        .arg("The peer ID")
        .lines::<RoutingEvent>(),
        Route::post(
            "/api/v0/routing/provide",
            Write,
            "Announce CIDs",
            routing::provide,
        )
        .args("The CIDs")
        .flag("recursive", "Announce every block below them")
        .lines::<RoutingEvent>(),
        Route::post(
            "/api/v0/routing/reprovide",
            Write,
            "Announce all roots again",
            provide::reprovide,
        ),
        Route::post(
            "/api/v0/routing/get",
            Read,
            "Read a value from the DHT",
            routing::get,
        )
        .arg("The key, such as `/ipns/NAME`")
        .lines::<RoutingEvent>(),
        Route::post(
            "/api/v0/routing/put",
            Write,
            "Store a value in the DHT",
            routing::put,
        )
        .flag(
            "allow-offline",
            "Keep an IPNS record as `name/put` does, also without peers",
        )
        .arg("The key, such as `/ipns/NAME`")
        .lines::<RoutingEvent>(),
        Route::post(
            "/api/v0/provide/stat",
            Read,
            "Count announcements",
            provide::stat,
        ),
        Route::post(
            "/api/v0/bitswap/stat",
            Read,
            "Count exchanged blocks",
            bitswap::stat,
        ),
        Route::post(
            "/api/v0/bitswap/wantlist",
            Read,
            "List wanted blocks",
            bitswap::wantlist,
        )
        .text("peer", "Show this peer's wantlist instead"),
        Route::post(
            "/api/v0/bitswap/ledger",
            Read,
            "Show the exchange with a peer",
            bitswap::ledger,
        )
        .arg("The peer ID"),
        Route::post(
            "/api/v0/bitswap/reprovide",
            Write,
            "The same as `routing/reprovide`",
            provide::reprovide,
        ),
    ]
}
