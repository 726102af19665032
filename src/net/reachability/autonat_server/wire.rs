//! The protobuf messages of AutoNAT (specs/autonat), with the fields that a server uses. Each
//! is prefixed with its length.

use std::io;

use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use prost::Message;

/// The largest message that is read, as in go-libp2p.
const MAX_BYTES: usize = 8192;

pub(super) async fn read<M: Message + Default>(io: &mut (impl AsyncRead + Unpin)) -> io::Result<M> {
    let len = unsigned_varint::aio::read_usize(&mut *io)
        .await
        .map_err(io::Error::other)?;
    if len > MAX_BYTES {
        return Err(io::Error::other(format!(
            "a message of {len} bytes is over the limit of {MAX_BYTES}"
        )));
    }

    let mut bytes = vec![0; len];
    io.read_exact(&mut bytes).await?;
    Ok(M::decode(&bytes[..])?)
}

pub(super) async fn write(
    io: &mut (impl AsyncWrite + Unpin),
    message: &impl Message,
) -> io::Result<()> {
    io.write_all(&message.encode_length_delimited_to_vec())
        .await?;
    io.flush().await
}

pub(super) mod v1 {
    pub(crate) const PROTOCOL: &str = "/libp2p/autonat/1.0.0";
    pub(crate) const DIAL_RESPONSE: i32 = 1;
    pub(crate) const OK: i32 = 0;
    pub(crate) const E_DIAL_ERROR: i32 = 100;
    pub(crate) const E_DIAL_REFUSED: i32 = 101;
    pub(crate) const E_BAD_REQUEST: i32 = 200;

    #[derive(prost::Message)]
    pub(crate) struct Message {
        #[prost(int32, optional, tag = "1")]
        pub kind: Option<i32>,
        #[prost(message, optional, tag = "2")]
        pub dial: Option<Dial>,
        #[prost(message, optional, tag = "3")]
        pub response: Option<DialResponse>,
    }

    #[derive(prost::Message)]
    pub(crate) struct Dial {
        #[prost(message, optional, tag = "1")]
        pub peer: Option<PeerInfo>,
    }

    #[derive(prost::Message)]
    pub(crate) struct PeerInfo {
        #[prost(bytes = "vec", tag = "1")]
        pub id: Vec<u8>,
        #[prost(bytes = "vec", repeated, tag = "2")]
        pub addrs: Vec<Vec<u8>>,
    }

    #[derive(prost::Message)]
    pub(crate) struct DialResponse {
        #[prost(int32, optional, tag = "1")]
        pub status: Option<i32>,
        #[prost(bytes = "vec", tag = "3")]
        pub addr: Vec<u8>,
    }
}

pub(super) mod v2 {
    pub(crate) const PROTOCOL: &str = "/libp2p/autonat/2/dial-request";
    pub(crate) const DIAL_BACK: &str = "/libp2p/autonat/2/dial-back";
    /// Success, both as a response status and as a dial status.
    pub(crate) const OK: i32 = 200;
    pub(crate) const E_REQUEST_REJECTED: i32 = 100;
    pub(crate) const E_DIAL_REFUSED: i32 = 101;
    pub(crate) const E_DIAL_ERROR: i32 = 100;
    pub(crate) const E_DIAL_BACK_ERROR: i32 = 101;

    /// The envelope of all messages; exactly one field is set.
    #[derive(prost::Message)]
    pub(crate) struct Message {
        #[prost(message, optional, tag = "1")]
        pub request: Option<DialRequest>,
        #[prost(message, optional, tag = "2")]
        pub response: Option<DialResponse>,
        #[prost(message, optional, tag = "3")]
        pub data_request: Option<DialDataRequest>,
        #[prost(message, optional, tag = "4")]
        pub data_response: Option<DialDataResponse>,
    }

    #[derive(prost::Message)]
    pub(crate) struct DialRequest {
        #[prost(bytes = "vec", repeated, tag = "1")]
        pub addrs: Vec<Vec<u8>>,
        #[prost(fixed64, tag = "2")]
        pub nonce: u64,
    }

    #[derive(prost::Message)]
    pub(crate) struct DialResponse {
        #[prost(int32, tag = "1")]
        pub status: i32,
        #[prost(uint32, tag = "2")]
        pub addr_idx: u32,
        #[prost(int32, tag = "3")]
        pub dial_status: i32,
    }

    #[derive(prost::Message)]
    pub(crate) struct DialDataRequest {
        #[prost(uint32, tag = "1")]
        pub addr_idx: u32,
        #[prost(uint64, tag = "2")]
        pub num_bytes: u64,
    }

    #[derive(prost::Message)]
    pub(crate) struct DialDataResponse {
        #[prost(bytes = "vec", tag = "1")]
        pub data: Vec<u8>,
    }

    #[derive(prost::Message)]
    pub(crate) struct DialBack {
        #[prost(fixed64, tag = "1")]
        pub nonce: u64,
    }
}
