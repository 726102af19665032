//! The first upload to a node on this machine is a plain add, which reads and hashes each byte
//! once. The cache learns the CIDs from its events.

use std::collections::HashMap;

use bytes::Bytes;

use ipfs_kit_base::cid;
use ipfs_kit_ipfs::content::local::{FileCache, Hashed, Scan};
use ipfs_kit_server::http::model::AddEvent;

use super::{ClientError, Run, UploadTerms, Uploaded, blocking, upload};

/// The cost of opening a file, as the number of bytes that can be read in that time.
const OPEN_COST_BYTES: u64 = 4_096;
/// An upload counts as a first one while the cache saves less than this fraction of its cost.
const MIN_SAVING_DIVISOR: u64 = 100;

impl Run<'_> {
    /// Whether a plain add is cheaper, because the cache would save almost nothing.
    pub(super) async fn is_first(
        &self,
        terms: &UploadTerms,
        scan: &Scan,
        cache: &FileCache,
    ) -> bool {
        if !self.incremental.is_local || terms.room.is_some() || self.options.only_hash {
            return false;
        }

        let cost = scan
            .bytes()
            .saturating_add(scan.files.len() as u64 * OPEN_COST_BYTES);
        let known = scan
            .files
            .iter()
            .zip(&cache.known)
            .filter(|(_, hashed)| hashed.is_some());
        let saving: u64 = known
            .map(|(file, _)| file.stamp.size + OPEN_COST_BYTES)
            .sum();
        if saving <= cost / MIN_SAVING_DIVISOR {
            return true;
        }

        // The last upload went to another repo, or was collected.
        match cache.root {
            Some(root) if !terms.member => self
                .client
                .clone()
                .offline()
                .stat(&root.to_string())
                .await
                .is_err(),
            _ => false,
        }
    }

    /// Adds the files with a plain add, and fills the cache from its events.
    pub(super) async fn add_first(
        &self,
        scan: Scan,
        mut cache: FileCache,
    ) -> Result<Uploaded, ClientError> {
        let positions: HashMap<&[u8], usize> = scan
            .files
            .iter()
            .map(|file| &file.name[..])
            .zip(0..)
            .collect();
        let mut learn = |event: &AddEvent| {
            // Names that are not UTF-8 cannot be told apart in events.
            if !event.name.contains(char::REPLACEMENT_CHARACTER)
                && let Some(&index) = positions.get(event.name.as_bytes())
            {
                cache.known[index] = hashed(event);
            }
        };

        let listed = scan
            .files
            .iter()
            .map(|file| (file.name.clone(), file.stamp));
        let upload = upload::start(self.paths, self.options, listed.collect())?;
        let added = self
            .client
            .send_form(upload, self.options, Some(&mut learn), |bytes| {
                self.meter.set(bytes)
            })
            .await?;
        drop(positions);

        cache.root = cid::parse(&added.cid).ok();
        let lists_files = self.incremental.lists_files;
        blocking(move || {
            for (file, hashed) in scan.files.iter().zip(&mut cache.known) {
                hashed.take_if(|_| !file.is_unchanged());
            }
            cache.save(&scan);
            Ok(Uploaded {
                files: lists_files.then(|| cache.listing(&scan)).flatten(),
                ..added.into()
            })
        })
        .await
    }
}

fn hashed(event: &AddEvent) -> Option<Hashed> {
    let cid = cid::parse(event.hash.as_ref()?).ok()?;
    Some(Hashed {
        cid,
        tsize: event.size.as_ref()?.parse().ok()?,
        leaves: Bytes::new(),
    })
}
