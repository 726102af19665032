//! Sans-IO: DAG-PB nodes in the IPLD data model: `{Links: [{Hash, Name, Tsize}], Data}`; absent
//! fields stay absent.

use super::{DagError, Ipld};
use crate::{
    Cid,
    dag::{
        pb::{self, field},
        wire,
    },
};

const CODEC: &str = "dag-pb";

pub(super) fn decode(bytes: &[u8]) -> Result<Ipld, DagError> {
    let mut links = Vec::new();
    let data = pb::walk(bytes, |link| {
        let mut fields = vec![("Hash".to_owned(), Ipld::Link(Box::new(link.cid)))];
        if let Some(name) = link.name {
            // Names are bytes in DAG-PB; invalid UTF-8 is replaced.
            let name = String::from_utf8_lossy(name).into_owned();
            fields.push(("Name".into(), Ipld::String(name)));
        }
        if let Some(size) = link.tsize {
            fields.push(("Tsize".into(), Ipld::Int(i128::from(size))));
        }
        links.push(Ipld::Map(fields));
    })?;

    let mut fields = vec![("Links".to_owned(), Ipld::List(links))];
    fields.extend(data.map(|data| ("Data".to_owned(), Ipld::Bytes(data.to_vec()))));
    Ok(Ipld::Map(fields))
}

struct Link<'a> {
    cid: &'a Cid,
    name: Option<&'a str>,
    tsize: Option<u64>,
}

pub(super) fn encode(value: &Ipld) -> Result<Vec<u8>, DagError> {
    let mut links = None;
    let mut data = None;
    for (key, value) in fields(value)? {
        match (key.as_str(), value) {
            ("Links", Ipld::List(items)) if links.is_none() => {
                links = Some(items.iter().map(link).collect::<Result<Vec<_>, _>>()?);
            }
            ("Data", Ipld::Bytes(bytes)) if data.is_none() => data = Some(bytes),
            (key, value) => {
                return Err(malformed(format!(
                    "unexpected field {key:?} of kind {} in a node",
                    value.kind()
                )));
            }
        }
    }

    let mut links = links.ok_or_else(|| malformed("a node without Links".into()))?;
    links.sort_by(|a, b| a.name.unwrap_or_default().cmp(b.name.unwrap_or_default()));

    let mut out = Vec::new();
    for link in links {
        let mut inner = Vec::new();
        wire::put_bytes(&mut inner, field::LINK_HASH, &link.cid.to_bytes());
        if let Some(name) = link.name {
            wire::put_bytes(&mut inner, field::LINK_NAME, name.as_bytes());
        }
        if let Some(size) = link.tsize {
            wire::put_number(&mut inner, field::LINK_TSIZE, size);
        }
        wire::put_bytes(&mut out, field::LINKS, &inner);
    }
    if let Some(data) = data {
        wire::put_bytes(&mut out, field::DATA, data);
    }
    Ok(out)
}

fn link(value: &Ipld) -> Result<Link<'_>, DagError> {
    let mut cid = None;
    let mut name = None;
    let mut tsize = None;
    for (key, value) in fields(value)? {
        match (key.as_str(), value) {
            ("Hash", Ipld::Link(hash)) if cid.is_none() => cid = Some(&**hash),
            ("Name", Ipld::String(text)) if name.is_none() => name = Some(text.as_str()),
            ("Tsize", Ipld::Int(size)) if tsize.is_none() => {
                tsize = Some(
                    u64::try_from(*size).map_err(|_| malformed(format!("invalid Tsize {size}")))?,
                );
            }
            (key, value) => {
                return Err(malformed(format!(
                    "unexpected field {key:?} of kind {} in a link",
                    value.kind()
                )));
            }
        }
    }

    Ok(Link {
        cid: cid.ok_or_else(|| malformed("a link without Hash".into()))?,
        name,
        tsize,
    })
}

fn fields(value: &Ipld) -> Result<&[(String, Ipld)], DagError> {
    match value {
        Ipld::Map(entries) => Ok(entries),
        other => Err(malformed(format!(
            "expected a map such as {{Data, Links}}, found {}",
            other.kind()
        ))),
    }
}

fn malformed(reason: String) -> DagError {
    DagError::malformed(CODEC, reason)
}
