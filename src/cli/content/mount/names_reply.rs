//! Sans-IO: the reply to FUSE's READDIR. fuser's own reply needs the type of each entry, which would
//! cost the entry's first block; the protocol also allows an unknown type.

/// The kernel asks for a page at least.
const MAX_BYTES: usize = 4096;
/// `fuse_out_header`: length, error, and the id of the request.
const HEADER_BYTES: usize = 16;
/// `fuse_dirent` without its name: inode, offset of the next entry, length of the name, and type.
const ENTRY_BYTES: usize = 24;
const ALIGNMENT: usize = 8;

/// The values of `d_type`.
#[derive(Clone, Copy)]
pub(super) enum NameType {
    Unknown = 0,
    Folder = 4,
    File = 8,
    Link = 10,
}

pub(super) struct NamesReply(Vec<u8>);

impl NamesReply {
    pub(super) fn new(request: u64) -> NamesReply {
        let mut bytes = vec![0; HEADER_BYTES];
        bytes[8..].copy_from_slice(&request.to_ne_bytes());
        NamesReply(bytes)
    }

    /// Adds an entry. False if it does not fit.
    pub(super) fn add(
        &mut self,
        inode: u64,
        next_offset: u64,
        kind: NameType,
        name: &[u8],
    ) -> bool {
        let end = (self.0.len() + ENTRY_BYTES + name.len()).next_multiple_of(ALIGNMENT);
        if end > MAX_BYTES {
            return false;
        }

        self.0.extend(inode.to_ne_bytes());
        self.0.extend(next_offset.to_ne_bytes());
        self.0.extend((name.len() as u32).to_ne_bytes());
        self.0.extend((kind as u32).to_ne_bytes());
        self.0.extend(name);
        self.0.resize(end, 0);
        true
    }

    /// The bytes for one write to the device.
    pub(super) fn finish(mut self) -> Vec<u8> {
        let length = self.0.len() as u32;
        self.0[..4].copy_from_slice(&length.to_ne_bytes());
        self.0
    }
}
