//! Responses in a named format: blocks, CAR and tar archives, IPLD nodes and IPNS records.

use std::time::Duration;

use axum::{
    http::{header, request::Parts},
    response::Response,
};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{
    Codec,
    dag::{self, codec},
    time,
};
use ipfs_kit_ipfs::{
    content::reading::{BlockGetter, PathEnd},
    names::Name,
};

use super::{
    FoundNode, Reply, accepts_html,
    file::Source,
    headers::{Freshness, Head, disposition},
    is_only_if_cached,
};
use crate::gateway::{
    error::{GatewayError, Result},
    pages,
    read::{self, Ancestry},
    request::{CarOptions, ContentPath, Format, Root, Scope, Wanted},
    service::Gateway,
};

impl Reply<'_> {
    /// A block or an archive.
    pub(super) async fn download(&self, format: Format) -> Result<Response> {
        let resolved = self.resolve(&self.path.segments).await?;
        let cid = resolved.cid;
        let car = self.wanted.car;

        let mut head = self.format_head(&resolved, format);
        match format {
            Format::Car => {
                let duplicates = if car.duplicates { "y" } else { "n" };
                let media_type = format!(
                    "{}; version=1; order=dfs; dups={duplicates}",
                    format.media_type()
                );
                head.set(header::CONTENT_TYPE, media_type);
                head.set(header::ETAG, car_tag(&resolved, car));
            }
            // Weak, as items without a recorded time get the current one.
            Format::Tar => head.set(header::ETAG, format!("W/\"{cid}.x-tar\"")),
            _ => {}
        }
        if head.is_cached_by(&self.request.headers) {
            return Ok(head.not_modified());
        }

        let block = self.reader.get(&cid).await?;
        let pieces = match format {
            Format::Car => read::car(
                self.reader.clone(),
                self.ancestry(&resolved),
                &resolved,
                &block,
                car,
            )?,
            Format::Tar => {
                let name = self
                    .path
                    .segments
                    .last()
                    .map_or(self.path.root_text.as_bytes(), Vec::as_slice);
                read::tar(self.reader.clone(), self.ancestry(&resolved), cid, name)
            }
            _ => return self.send(head, Source::Memory(block)).await,
        };
        head.set_static(header::ACCEPT_RANGES, "none");
        self.stream(head, pieces).await
    }

    /// Responds with a node that is not UnixFS: its block, or a page for browsers. Codecs are not
    /// converted (IPIP-524).
    pub(super) async fn ipld_node(
        &self,
        FoundNode {
            resolved, block, ..
        }: FoundNode,
    ) -> Result<Response> {
        let codec = Codec::from(resolved.cid.codec());
        if self.pin.is_some() {
            self.page_reader(&resolved)
                .await?
                .get_on_path(&resolved.cid)
                .await?;
            self.show_links(dag::links(&resolved.cid, &block).unwrap_or_default());
        }

        let format = match (codec, self.wanted.format) {
            (Codec::Json, None) | (Codec::Json | Codec::DagJson, Some(Format::Json)) => {
                Format::Json
            }
            (_, None) if accepts_html(self.request) && !self.wanted.download => {
                let head = self.page_head(&resolved, "DagIndex", 0);
                if head.is_cached_by(&self.request.headers) {
                    return Ok(head.not_modified());
                }
                return Ok(head.with_page(pages::node(&self.links(), &resolved.cid, &block)));
            }
            (Codec::Cbor, None) | (Codec::Cbor | Codec::DagCbor, Some(Format::Cbor)) => {
                Format::Cbor
            }
            (Codec::DagJson, None | Some(Format::DagJson)) => Format::DagJson,
            (Codec::DagCbor, None | Some(Format::DagCbor)) => Format::DagCbor,
            (_, wanted) => {
                let found = codec::names::codec(codec.code()).unwrap_or("an unknown codec");
                return Err(GatewayError::NotAcceptable {
                    found,
                    wanted: wanted.map_or("a file", Format::name),
                });
            }
        };

        let head = self.format_head(&resolved, format);
        if head.is_cached_by(&self.request.headers) {
            return Ok(head.not_modified());
        }
        self.send(head, Source::Memory(block)).await
    }

    /// The names and folders above the end of the path, whose deny rules apply inside an archive.
    fn ancestry(&self, resolved: &PathEnd) -> Ancestry {
        let names = self
            .via
            .iter()
            .map(|name| (Root::Name(name.clone()), self.base.segments.len()));
        let folders = resolved
            .parents
            .iter()
            .chain([&resolved.cid])
            .map(|cid| Root::Cid(*cid))
            .zip(0..);
        Ancestry::new(
            self.below_base(&self.path.segments),
            names.chain(folders).collect(),
        )
    }

    fn format_head(&self, resolved: &PathEnd, format: Format) -> Head {
        let mut head = self.head(resolved, |cid| format!("{cid}.{}", format.name()));
        describe(&mut head, &self.wanted, format, &resolved.cid.to_string());

        if self.wanted.is_negotiated {
            // The URL under which a cache can keep this representation apart from the others.
            let duplicates = if self.wanted.car.duplicates {
                "&car-dups=y"
            } else {
                ""
            };
            let path = self.links().own();
            let query = self.url.query;
            let separator = if query.is_empty() { "" } else { "&" };
            let location = format!(
                "{path}?format={}{duplicates}{separator}{query}",
                format.name()
            );
            head.set_url(header::CONTENT_LOCATION, &location);
        }
        head
    }
}

/// The signed record of a key.
pub(super) async fn ipns_record(
    gateway: &Gateway,
    request: &Parts,
    path: &ContentPath,
    wanted: &Wanted,
) -> Result<Response> {
    let (Root::Name(name @ Name::Key(key)), []) = (&path.root, path.segments.as_slice()) else {
        return Err(GatewayError::BadRequest(
            "an IPNS record can only be requested for /ipns/KEY, without a path".into(),
        ));
    };
    gateway.check_name(name, &[])?;

    let names = if is_only_if_cached(request) {
        &gateway.names.local()
    } else {
        &gateway.names
    };
    let record = gateway.look_up(name, || names.get(*key)).await?;

    let valid_ms = u64::try_from(record.expires().as_millisecond())
        .unwrap_or(0)
        .saturating_sub(time::unix_ms());
    let freshness = Freshness::For(
        record
            .ttl()
            .min(names.max_ttl())
            .min(Duration::from_millis(valid_ms)),
    );
    let mut head = Head::cached(&fingerprint(record.bytes()), freshness);
    if head.is_cached_by(&request.headers) {
        return Ok(head.not_modified());
    }

    describe(&mut head, wanted, Format::IpnsRecord, &path.root_text);
    Ok(head.with_bytes(record.bytes().clone()))
}

/// Sets the type and the file name of a format.
fn describe(head: &mut Head, wanted: &Wanted, format: Format, stem: &str) {
    let name = wanted
        .filename
        .clone()
        .unwrap_or_else(|| format!("{stem}.{}", format.extension()));
    let is_attachment = wanted.download || !matches!(format, Format::Json | Format::DagJson);
    head.set(
        header::CONTENT_DISPOSITION,
        disposition(is_attachment, &name),
    );
    head.set_exact_type(format.media_type());
}

/// The entity tag of a CAR. It covers the options and the blocks of the path, whose root may change
/// under a name.
fn car_tag(resolved: &PathEnd, options: CarOptions) -> String {
    let scope = match options.scope {
        Scope::Block => "block".into(),
        Scope::Entity(bytes) => format!("{}:{}", bytes.from, bytes.to),
        Scope::All => "all".into(),
    };
    let mut variant = format!("{scope} {} ", options.duplicates).into_bytes();
    variant.extend(resolved.proof.iter().flat_map(|cid| cid.to_bytes()));
    format!("\"{}.car.{}\"", resolved.cid, fingerprint(&variant))
}

fn fingerprint(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::digest(bytes)[..12])
}
