//! The integration tests, one module per topic. They are one binary because each binary links the whole crate again.
//!
//! Tests run beside each other in one process: environment, current folder and limits are set for child processes only.

mod access;
mod architecture;
mod backup;
mod cli;
mod cluster_layers;
mod common;
mod config;
mod copy_rate;
mod crash;
mod events;
mod examples;
mod files;
mod flood;
mod formats;
mod gateway;
mod help;
mod interface;
mod jobs;
mod joins;
mod journey;
mod json;
mod kubo_routes;
mod linearizable;
mod metadata;
mod moving;
mod names;
mod pins;
mod programs;
mod progress;
mod pubsub;
mod released;
mod remote_reads;
mod replication;
mod repo;
mod retrieval;
mod rolling;
mod rpc;
mod serving;
mod several;
mod stalls;
mod steering;
mod swarm;
mod syncs;
mod user_files;
