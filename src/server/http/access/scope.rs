//! Sans-IO: the permissions of a token.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A permission. `admin` includes the others, which are independent.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    Read,
    Write,
    Tasks,
    Pinning,
    Admin,
}

impl Scope {
    pub const ALL: [Scope; 5] = [
        Scope::Read,
        Scope::Write,
        Scope::Tasks,
        Scope::Pinning,
        Scope::Admin,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Scope::Read => "read",
            Scope::Write => "write",
            Scope::Tasks => "tasks",
            Scope::Pinning => "pinning",
            Scope::Admin => "admin",
        }
    }
}

impl FromStr for Scope {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Scope, Self::Err> {
        let found = Scope::ALL
            .into_iter()
            .find(|scope| scope.as_str() == text.trim());
        found.ok_or("the scopes are read, write, tasks, pinning and admin")
    }
}
