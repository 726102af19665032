//! The key of a private network, in the format of Kubo's `swarm.key`: only nodes with the same key
//! can connect.

use std::{fmt, str::FromStr};

use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use libp2p::pnet::{PnetConfig, PreSharedKey};

/// The first line of the file.
const HEADER: &str = "/key/swarm/psk/1.0.0/";

/// The pre-shared key of a private network.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SwarmKey(PreSharedKey);

impl SwarmKey {
    pub(crate) fn config(self) -> PnetConfig {
        PnetConfig::new(self.0)
    }
}

/// Shows the key's fingerprint, as Kubo prints it, and never the key itself.
impl fmt::Display for SwarmKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fingerprint().fmt(f)
    }
}

impl fmt::Debug for SwarmKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SwarmKey({self})")
    }
}

impl FromStr for SwarmKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut lines = text.lines().map(str::trim_end);
        if lines.next() != Some(HEADER) {
            return Err(format!("its first line is not {HEADER}"));
        }

        let key = match (lines.next(), lines.next().unwrap_or_default()) {
            (Some("/base16/"), key) => HEXLOWER_PERMISSIVE.decode(key.as_bytes()),
            (Some("/base64/"), key) => BASE64.decode(key.as_bytes()),
            _ => return Err("its second line is neither /base16/ nor /base64/".into()),
        };
        let key = key.ok().and_then(|key| key.try_into().ok());
        let key: [u8; 32] =
            key.ok_or("its third line is not a key of 32 bytes in that encoding")?;
        Ok(SwarmKey(PreSharedKey::new(key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_as_kubo_writes_them() {
        let hex = "00112233445566778899aabbccddeeff00112233445566778899AABBCCDDEEFF";
        let key: SwarmKey = format!("{HEADER}\n/base16/\n{hex}\n").parse().unwrap();
        let other = BASE64.encode(&HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).unwrap());
        assert_eq!(format!("{HEADER}\r\n/base64/\r\n{other}").parse(), Ok(key));
        assert!(!format!("{key:?}").contains("0011"));

        for (wrong, why) in [
            ("", "first line"),
            ("/key/swarm/psk/1.0.0/", "second line"),
            ("/key/swarm/psk/1.0.0/\n/base16/\n0011", "32 bytes"),
        ] {
            assert!(
                wrong.parse::<SwarmKey>().unwrap_err().contains(why),
                "{wrong}"
            );
        }
    }
}
