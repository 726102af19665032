//! Sans-IO: the rules of one list, indexed by root and by double hash.

use std::{cell::OnceCell, collections::HashMap, sync::LazyLock};

use data_encoding::HEXLOWER_PERMISSIVE;
use multibase::Base::Base58Btc;
use percent_encoding::percent_decode_str;

use super::Root;
use crate::{
    Cid, Hash,
    cid::{self, MIN_DIGEST_BYTES, Multihash},
    id_text,
};

/// The multicodec of an IPNS key in a CID.
const LIBP2P_KEY: u64 = 0x72;
/// Maximum length of a rule's root. It fits any CID or domain, and bounds base58 decoding, which
/// takes quadratic time.
const MAX_ROOT_BYTES: usize = 512;

/// A digest prefix that is long enough to be unique, and that even a truncated multihash has.
type Digest = [u8; MIN_DIGEST_BYTES];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Allow,
    Deny { status: u16 },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    pub line: u32,
    pub action: Action,
}

/// A root in canonical form: a multihash's bytes, or a domain in lower case.
#[derive(PartialEq, Eq, Hash)]
enum RootKey {
    Cid(Vec<u8>),
    Key(Vec<u8>),
    Domain(String),
}

struct PathRule {
    path: Box<str>,
    is_prefix: bool,
    rule: Rule,
}

/// The rules of one list.
#[derive(Default)]
pub(super) struct Rules {
    plain: HashMap<RootKey, Vec<PathRule>>,
    /// Double-hashed rules, by hash function.
    hashed: HashMap<Hash, HashMap<Digest, Rule>>,
    /// Double-hashed rules in the legacy form of the "bad bits" list: SHA-256 in hexadecimal.
    legacy: HashMap<Digest, Rule>,
}

impl Rules {
    /// Adds a rule for `item`, whose leading `!` the caller has removed.
    pub(super) fn add(&mut self, item: &str, rule: Rule) -> Result<(), &'static str> {
        const INVALID_PREFIX: &str = "a rule must begin with `/ipfs/`, `/ipns/` or `//`";

        let (namespace, rest) = item
            .strip_prefix('/')
            .and_then(|item| item.split_once('/'))
            .ok_or(INVALID_PREFIX)?;
        let (root, path) = rest.split_once('/').unwrap_or((rest, ""));
        if root.len() > MAX_ROOT_BYTES {
            return Err("the CID or name is too long");
        }

        let key = match namespace {
            "" if path.is_empty() => return self.add_hashed(root, rule),
            "ipfs" => RootKey::Cid(multihash_of(root).ok_or("expected a CID after `/ipfs/`")?),
            "ipns" => match multihash_of(root) {
                Some(key) => RootKey::Key(key),
                None => RootKey::Domain(
                    parse_domain(root).ok_or("expected a key or a domain after `/ipns/`")?,
                ),
            },
            _ => return Err(INVALID_PREFIX),
        };

        let (path, is_prefix) = path
            .strip_suffix('*')
            .map_or((path, false), |prefix| (prefix, true));
        let decoded = percent_decode_str(path)
            .decode_utf8()
            .ok()
            .filter(|_| !path.contains('\u{fffd}'));
        let path = clean_path(decoded.ok_or("the path is not valid UTF-8")?.split('/')).into();

        self.plain
            .entry(key)
            .or_insert_with(|| Vec::with_capacity(1))
            .push(PathRule {
                path,
                is_prefix,
                rule,
            });
        Ok(())
    }

    /// Adds a double-hashed rule. Text that is valid in both the legacy and the modern form is
    /// added as both.
    fn add_hashed(&mut self, text: &str, rule: Rule) -> Result<(), &'static str> {
        let legacy = HEXLOWER_PERMISSIVE
            .decode(text.as_bytes())
            .ok()
            .filter(|digest| digest.len() == 32);
        let legacy = legacy.and_then(|digest| digest.first_chunk().copied());
        let modern = base58_multihash(text).and_then(|hash| {
            let function = Hash::from_code(hash.code())
                .ok()
                .filter(|function| *function != Hash::Identity)?;
            Some((function, *hash.digest().first_chunk()?))
        });
        if legacy.is_none() && modern.is_none() {
            return Err(
                "invalid double hash: expected a base58 multihash or 64 hex digits of SHA-256",
            );
        }

        if let Some(digest) = legacy {
            self.legacy.insert(digest, rule);
        }
        if let Some((function, digest)) = modern {
            self.hashed
                .entry(function)
                .or_default()
                .insert(digest, rule);
        }
        Ok(())
    }

    /// The matching rule that comes last in the file.
    pub(super) fn last_match(&self, query: &Query<'_>) -> Option<Rule> {
        let matches = |rule: &&PathRule| {
            if rule.is_prefix {
                query.path.starts_with(&*rule.path)
            } else {
                query.path == &*rule.path
            }
        };
        let plain = self
            .plain
            .get(&query.key)
            .and_then(|rules| rules.iter().rfind(matches))
            .map(|found| found.rule);

        let modern = self
            .hashed
            .iter()
            .filter_map(|(function, rules)| find(rules, *function, query.modern()));
        let legacy = if self.legacy.is_empty() {
            None
        } else {
            find(&self.legacy, Hash::Sha2_256, query.legacy())
        };

        modern
            .chain(plain)
            .chain(legacy)
            .max_by_key(|rule| rule.line)
    }
}

/// Looks up the double-hashed rule for `text`.
fn find(rules: &HashMap<Digest, Rule>, function: Hash, text: &str) -> Option<Rule> {
    let hash = function.digest(text.as_bytes()).ok()?;
    let digest = hash.digest().first_chunk::<MIN_DIGEST_BYTES>()?;
    rules.get(digest).copied()
}

/// A path to look up. The preimages of its modern and legacy double hashes are built on first use.
pub(super) struct Query<'a> {
    root: Root<'a>,
    key: RootKey,
    path: &'a str,
    modern: OnceCell<String>,
    legacy: OnceCell<String>,
}

impl<'a> Query<'a> {
    pub(super) fn new(root: Root<'a>, path: &'a str) -> Self {
        let key = match root {
            Root::Cid(cid) => RootKey::Cid(cid.hash().to_bytes()),
            Root::Key(key) => RootKey::Key(key.to_bytes()),
            Root::Domain(name) => RootKey::Domain(clean_domain(name)),
        };
        Query {
            root,
            key,
            path,
            modern: OnceCell::new(),
            legacy: OnceCell::new(),
        }
    }

    fn modern(&self) -> &str {
        self.modern.get_or_init(|| {
            let root = match &self.key {
                RootKey::Cid(hash) | RootKey::Key(hash) => Base58Btc.encode(hash),
                RootKey::Domain(name) => format!("/ipns/{name}"),
            };
            if self.path.is_empty() {
                root
            } else {
                format!("{root}/{}", self.path)
            }
        })
    }

    fn legacy(&self) -> &str {
        self.legacy.get_or_init(|| match self.root {
            Root::Cid(cid) => format!("{}/{}", Cid::new_v1(cid.codec(), *cid.hash()), self.path),
            Root::Key(key) => format!(
                "{}/{}",
                ::cid::Cid::new_v1(LIBP2P_KEY, *key.as_ref()),
                self.path
            ),
            Root::Domain(name) => format!("{}/{}", clean_domain(name), self.path),
        })
    }
}

/// Joins segments without empty ones.
pub(super) fn clean_path<'a>(segments: impl Iterator<Item = &'a str>) -> String {
    segments
        .filter(|segment| !segment.is_empty())
        .collect::<Vec<_>>()
        .join("/")
}

/// Normalises a domain: lower case, no final dot, and expanded if it was inlined into one DNS
/// label.
fn clean_domain(name: &str) -> String {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    if name.contains('.') {
        return name;
    }

    name.split("--")
        .map(|part| part.replace('-', "."))
        .collect::<Vec<_>>()
        .join("-")
}

fn parse_domain(text: &str) -> Option<String> {
    let Ok(url::Host::Domain(name)) = url::Host::parse(text) else {
        return None;
    };
    let is_valid = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    Some(clean_domain(&name)).filter(|name| is_valid && name.contains('.'))
}

fn base58_multihash(text: &str) -> Option<Multihash> {
    Multihash::from_bytes(&id_text::decode_base58(text).ok()?).ok()
}

/// Parses a CID or a bare base58 multihash, and returns the multihash's bytes.
fn multihash_of(text: &str) -> Option<Vec<u8>> {
    let hash = match cid::decode_text(text) {
        Ok(cid) => *cid.hash(),
        Err(_) => base58_multihash(text)?,
    };
    Some(hash.to_bytes())
}

/// Whether `cid` is the empty block, file, directory or map. These are never denied: countless DAGs
/// contain them, and lists name them by mistake.
pub(super) fn is_exempt(cid: &Cid) -> bool {
    const EMPTY: [&[u8]; 5] = [
        b"",
        b"\x0a\x04\x08\x02\x18\x00",
        b"\x0a\x02\x08\x01",
        b"\xa0",
        b"{}",
    ];
    static HASHES: LazyLock<Vec<Multihash>> = LazyLock::new(|| {
        let both = |block| [Hash::Identity, Hash::Sha2_256].map(|function| function.digest(block));
        EMPTY.into_iter().flat_map(both).flatten().collect()
    });
    HASHES.contains(cid.hash())
}
