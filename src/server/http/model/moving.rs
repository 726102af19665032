//! Sans-IO: the frames of `/api/v2/repo/export`.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use ipfs_kit_base::MAX_BLOCK_BYTES;
use ipfs_kit_ipfs::content::repo_transfer::{ExportPiece, Exported, PinRow};

pub use crate::http::rest::repo::{ImportFrom, ImportRequest};

/// The body of a JSON frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum JsonFrame {
    Pins(Vec<PinRow>),
    Again,
    Done(Exported),
}

/// Kinds of frames: bytes of the archive, and JSON.
const CAR: u8 = b'c';
const JSON: u8 = b'j';
/// The size of a frame's header: kind and length.
const HEADER_BYTES: usize = 5;
/// Longest body of a frame, in bytes: a page of pins with the longest names, or a block and a
/// piece.
const MAX_FRAME_BYTES: usize = 8 * MAX_BLOCK_BYTES;

/// Encodes a piece as a frame: its kind, the length of its body as a big-endian u32, and the body.
pub fn frame(piece: &ExportPiece) -> Bytes {
    let json =
        |body: &JsonFrame| Bytes::from(serde_json::to_vec(body).expect("plain data becomes JSON"));
    let (kind, body) = match piece {
        ExportPiece::Car(bytes) => (CAR, bytes.clone()),
        ExportPiece::Pins(rows) => (JSON, json(&JsonFrame::Pins(rows.clone()))),
        ExportPiece::Again => (JSON, json(&JsonFrame::Again)),
        ExportPiece::Done(done) => (JSON, json(&JsonFrame::Done(done.clone()))),
    };

    let mut out = BytesMut::with_capacity(HEADER_BYTES + body.len());
    out.put_u8(kind);
    out.put_u32(body.len() as u32);
    out.put_slice(&body);
    out.freeze()
}

/// Takes the next frame from the buffer; `None` when it is incomplete, an error when it is invalid.
pub fn unframe(buffer: &mut BytesMut) -> Result<Option<ExportPiece>, String> {
    let Some(mut head) = buffer.get(..HEADER_BYTES) else {
        return Ok(None);
    };
    let kind = head.get_u8();
    let len = head.get_u32() as usize;
    if len > MAX_FRAME_BYTES {
        return Err(format!(
            "a frame of {len} bytes is over the limit of {MAX_FRAME_BYTES}"
        ));
    }

    if buffer.len() < HEADER_BYTES + len {
        buffer.reserve(HEADER_BYTES + len - buffer.len());
        return Ok(None);
    }

    buffer.advance(HEADER_BYTES);
    let body = buffer.split_to(len).freeze();
    match kind {
        CAR => Ok(Some(ExportPiece::Car(body))),
        JSON => Ok(Some(
            match serde_json::from_slice(&body).map_err(|e| e.to_string())? {
                JsonFrame::Pins(rows) => ExportPiece::Pins(rows),
                JsonFrame::Again => ExportPiece::Again,
                JsonFrame::Done(done) => ExportPiece::Done(done),
            },
        )),
        other => Err(format!("unknown frame kind {other}")),
    }
}

/// The entry point of a fuzz target: frames are the same in pieces of any size, and after they are
/// encoded again.
#[cfg(any(fuzzing, test))]
pub fn fuzz(data: &[u8]) {
    let read = |bytes: &[u8], step: usize| {
        let mut buffer = BytesMut::new();
        let mut out = Vec::new();
        for piece in bytes.chunks(step) {
            buffer.extend_from_slice(piece);
            loop {
                match unframe(&mut buffer) {
                    Ok(Some(found)) => out.push(found),
                    Ok(None) => break,
                    Err(reason) => return (out, Some(reason)),
                }
            }
        }
        (out, None)
    };

    let whole = read(data, data.len().max(1));
    for step in [1, 7] {
        assert_eq!(read(data, step), whole, "in pieces of {step}");
    }

    let again: Vec<u8> = whole.0.iter().flat_map(frame).collect();
    assert_eq!(read(&again, again.len().max(1)), (whole.0, None));
}

#[cfg(test)]
mod tests {
    use ipfs_kit_store::PinKind;

    use super::*;

    #[test]
    fn frames_are_decoded_from_any_pieces() {
        let row = PinRow {
            cid: "cid".into(),
            kind: PinKind::Direct,
            name: Some("näme".into()),
        };
        let done = Exported {
            blocks: 3,
            left_out: vec!["x".into()],
            ..Exported::default()
        };
        let all = [
            ExportPiece::Car(Bytes::from_static(b"bytes")),
            ExportPiece::Pins(vec![row]),
            ExportPiece::Again,
            ExportPiece::Done(done),
        ];
        let whole: Vec<u8> = all.iter().flat_map(frame).collect();

        for step in [1, 3, 7, whole.len()] {
            let mut buffer = BytesMut::new();
            let mut out = Vec::new();
            for piece in whole.chunks(step) {
                buffer.extend_from_slice(piece);
                while let Some(frame) = unframe(&mut buffer).unwrap() {
                    out.push(frame);
                }
            }
            assert_eq!(out, all);
            assert!(buffer.is_empty());
        }

        assert!(unframe(&mut BytesMut::from(&b"c\xff\xff\xff\xff"[..])).is_err());
        assert!(unframe(&mut BytesMut::from(&b"x\0\0\0\0"[..])).is_err());
        assert!(unframe(&mut BytesMut::from(&b"j\0\0\0\x01x"[..])).is_err());
    }
}
