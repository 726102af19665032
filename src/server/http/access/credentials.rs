//! Sans-IO: the format of a token's secret, and how a request carries it.

use axum::http::{HeaderMap, HeaderValue, header};
use data_encoding::{BASE64, HEXLOWER};
use sha2::{Digest, Sha256};

/// The prefix of every secret, by which secret scanners and [`redact`] find it.
const PREFIX: &str = "ipka_";
/// The prefix of a cluster's join token.
const JOIN_PREFIX: &str = "ipk1_";
/// Shorter words are not redacted: they only mention a prefix.
const MIN_SECRET_BYTES: usize = 16;
/// The number of random bytes in a secret.
const RANDOM_BYTES: usize = 24;

/// The SHA-256 of a secret. A secret has 192 random bits, so its hash needs neither salt nor
/// stretching, and the time of a lookup by hash reveals nothing about it.
pub(super) type SecretHash = [u8; 32];

pub(super) fn secret(random: [u8; RANDOM_BYTES]) -> String {
    format!("{PREFIX}{}", HEXLOWER.encode(&random))
}

/// Whether `text` has the form of a [`secret`], which keeps short passwords out.
pub fn is_secret(text: &str) -> bool {
    text.strip_prefix(PREFIX).is_some_and(|digits| {
        HEXLOWER
            .decode(digits.as_bytes())
            .is_ok_and(|bytes| bytes.len() == RANDOM_BYTES)
    })
}

pub(super) fn hash(secret: &[u8]) -> SecretHash {
    Sha256::digest(secret).into()
}

/// The hash of the secret in an `Authorization` header; `None` if it has none, such as one meant
/// for a proxy. With Basic the secret is the password, or the user name.
pub(super) fn presented(header: &[u8]) -> Option<SecretHash> {
    let hashed = |text: &[u8]| text.starts_with(PREFIX.as_bytes()).then(|| hash(text));
    let (scheme, value) = header.split_at(header.iter().position(|&byte| byte == b' ')?);

    if scheme.eq_ignore_ascii_case(b"bearer") {
        hashed(value.trim_ascii())
    } else if scheme.eq_ignore_ascii_case(b"basic") {
        BASE64
            .decode(value.trim_ascii())
            .ok()?
            .rsplitn(2, |&byte| byte == b':')
            .find_map(hashed)
    } else {
        None
    }
}

/// Makes a secret among a WebSocket's subprotocols the request's `Authorization`. A browser can
/// set no other header.
pub(super) fn take_from_protocols(headers: &mut HeaderMap) {
    let lists = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let mut offered = lists.flat_map(|list| list.to_str().unwrap_or_default().split(','));
    let secret = offered.find(|name| name.trim().starts_with(PREFIX));

    if let Some(Ok(value)) = secret.map(|secret| HeaderValue::try_from(format!("Bearer {secret}")))
    {
        headers.insert(header::AUTHORIZATION, value);
    }
}

/// Replaces the tokens in a text that may repeat a caller's input.
pub fn redact(text: &str) -> String {
    let is_in_word = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    let mut out = String::with_capacity(text.len());

    for piece in text.split_inclusive(|c| !is_in_word(c)) {
        let word = piece.trim_end_matches(|c| !is_in_word(c));
        let secret_start = [PREFIX, JOIN_PREFIX]
            .iter()
            .filter_map(|prefix| word.find(prefix))
            .min();
        match secret_start {
            Some(start) if word.len() - start >= MIN_SECRET_BYTES => {
                out.extend([&word[..start], "[secret]", &piece[word.len()..]])
            }
            _ => out.push_str(piece),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_redacted() {
        let text = format!(
            "'/ä/{}' is no token; they begin with ipk1_",
            secret([7; 24])
        );
        assert_eq!(
            redact(&text),
            "'/ä/[secret]' is no token; they begin with ipk1_"
        );
    }

    #[test]
    fn the_secret_is_found_in_bearer_and_basic() {
        let secret = secret([7; 24]);
        let basic = |pair: &str| {
            format!(
                "Basic {}",
                BASE64.encode(pair.replace('S', &secret).as_bytes())
            )
        };

        for header in [
            format!("Bearer {secret}"),
            format!("bearer  {secret} "),
            basic("ci:S"),
            basic(":S"),
            basic("S:"),
        ] {
            assert_eq!(
                presented(header.as_bytes()),
                Some(hash(secret.as_bytes())),
                "{header}"
            );
        }

        for header in [
            "",
            "Bearer",
            "Bearer ",
            "Bearer x",
            "Basic !",
            &basic("a:b"),
            &secret,
            &format!("Digest {secret}"),
        ] {
            assert_eq!(presented(header.as_bytes()), None, "{header}");
        }
    }
}
