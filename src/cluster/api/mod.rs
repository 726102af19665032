//! The methods of [`Cluster`](super::Cluster), a file for each subject. They find the running features and call them.

pub mod changes;
mod health;
mod members;
mod pins;
mod recovery;
mod settings;
mod tasks;
mod tokens;
