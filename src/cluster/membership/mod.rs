//! Who belongs to the cluster: [`join`] and [`admission`] with [`tokens`], changes by an operator
//! ([`manage`]), [`recovery`] and its [`rivals`], a new key ([`rekey`]), and how members find and
//! reach each other. [`leader`] detects failures and keeps the voters and the feature level.

pub mod admission;
pub mod auto_role;
pub mod contacts;
pub mod detector;
pub mod discovery;
pub mod facts;
pub mod introduction;
pub mod join;
pub mod leader;
pub mod leechers;
mod level;
pub mod manage;
pub mod meeting;
pub mod readmission;
mod reconfiguration;
pub mod recovery;
pub mod rekey;
pub mod relay;
pub mod rivals;
pub mod tokens;
pub mod voters;

pub use leader::Members;
