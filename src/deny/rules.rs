//! Sans-IO: the rules of one list, indexed by root and by double hash.

use std::{cell::OnceCell, collections::HashMap, sync::LazyLock};

use data_encoding::HEXLOWER_PERMISSIVE;
use multibase::Base::Base58Btc;
use percent_encoding::percent_decode_str;

use super::Root;
use crate::base::{
    Cid, Hash,
    cid::{self, MIN_DIGEST_BYTES, Multihash},
    id_text,
};

const LIBP2P_KEY: u64 = 0x72;
/// Longer than any CID or domain. Decoding base58 takes quadratic time.
const MAX_ROOT_BYTES: usize = 512;

/// The start of a digest: enough to tell it from all others, and what truncated multihashes have.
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

/// A root in one spelling: a multihash's bytes, or a domain in lower case.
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

#[derive(Default)]
pub(super) struct Rules {
    plain: HashMap<RootKey, Vec<PathRule>>,
    hashed: HashMap<Hash, HashMap<Digest, Rule>>,
    /// SHA-256 in hexadecimal, as in the "bad bits" list.
    legacy: HashMap<Digest, Rule>,
}

impl Rules {
    /// Adds a rule for `item`, which has no `!`.
    pub(super) fn add(&mut self, item: &str, rule: Rule) -> Result<(), &'static str> {
        const NO_RULE: &str = "a rule begins with /ipfs/, /ipns/ or //";
        let (namespace, rest) = item
            .strip_prefix('/')
            .and_then(|item| item.split_once('/'))
            .ok_or(NO_RULE)?;
        let (root, path) = rest.split_once('/').unwrap_or((rest, ""));
        let key = match namespace {
            _ if root.len() > MAX_ROOT_BYTES => return Err("its CID or name is too long"),
            "" if path.is_empty() => return self.add_hashed(root, rule),
            "ipfs" => RootKey::Cid(multihash_of(root).ok_or("no CID follows /ipfs/")?),
            "ipns" => match multihash_of(root) {
                Some(key) => RootKey::Key(key),
                None => {
                    RootKey::Domain(parse_domain(root).ok_or("no key or domain follows /ipns/")?)
                }
            },
            _ => return Err(NO_RULE),
        };
        let (path, is_prefix) = path
            .strip_suffix('*')
            .map_or((path, false), |prefix| (prefix, true));
        let decoded = percent_decode_str(path)
            .decode_utf8()
            .ok()
            .filter(|_| !path.contains('\u{fffd}'));
        let path = clean_path(decoded.ok_or("its path is not UTF-8")?.split('/')).into();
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

    /// Text that is valid in both forms counts as both.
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
                "a double hash is a multihash in base58, or SHA-256 in 64 hexadecimal digits",
            );
        }
        self.legacy.extend(legacy.map(|digest| (digest, rule)));
        if let Some((function, digest)) = modern {
            self.hashed
                .entry(function)
                .or_default()
                .insert(digest, rule);
        }
        Ok(())
    }

    pub(super) fn last_match(&self, query: &Query<'_>) -> Option<Rule> {
        let matches = |rule: &&PathRule| match rule.is_prefix {
            true => query.path.starts_with(&*rule.path),
            false => query.path == &*rule.path,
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

fn find(rules: &HashMap<Digest, Rule>, function: Hash, text: &str) -> Option<Rule> {
    rules
        .get(
            function
                .digest(text.as_bytes())
                .ok()?
                .digest()
                .first_chunk::<MIN_DIGEST_BYTES>()?,
        )
        .copied()
}

/// A path to look up, with the texts that double hashes are made of.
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

/// Also undoes the inlining of a domain into one DNS label.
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

/// The multihash of a CID, or one that is written by itself.
fn multihash_of(text: &str) -> Option<Vec<u8>> {
    Some(
        cid::decode_text(text)
            .map(|cid| *cid.hash())
            .ok()
            .or_else(|| base58_multihash(text))?
            .to_bytes(),
    )
}

/// Whether it is the empty block, file, directory or map. They are parts of countless DAGs, and
/// lists name them by mistake.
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
