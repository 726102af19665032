//! Sans-IO: the settings of the API: its listeners and who may call it.

use super::Key;
use crate::config::{
    address,
    value::{Shape, Value, text, unusable},
};

pub(super) const KEYS: &[Key] = &[Key::new(
    "api.address",
    "IPFS_KIT_API_ADDRESS",
    Shape::Text("HOST:PORT or a multiaddress, on loopback; port 0 is any free one"),
    "where the API listens",
)
.in_config(
    |config, value| {
        config.api = address::api_bind(text(value)?).map_err(unusable)?;
        Ok(())
    },
    |config| Value::Text(config.api.to_string()),
)];
