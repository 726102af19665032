//! The methods of [`Cluster`](super::Cluster), a file for each subject. They find the running
//! features and call them.

mod access;
pub(crate) mod auto_role;
pub mod backup;
pub mod batches;
pub mod catalog;
pub mod changes;
mod copies;
mod facts;
pub(crate) mod founding;
mod health;
pub mod holds;
pub mod job_leader;
mod leave;
mod members;
pub mod parts;
mod pins;
mod privacy;
mod probes;
mod recovery;
mod rekey;
pub mod rollout;
mod saved_state;
mod settings;
mod shown;
pub mod space;
mod tasks;
mod tokens;
pub mod undo;
mod user_pins;
pub mod versions;
