//! The integration tests, one module per topic. They are one binary because each binary links the
//! whole crate again.
//!
//! Tests run beside each other in one process: environment, current folder and limits are set for
//! child processes only.

mod access;
mod architecture;
mod backup;
mod batches;
mod cli;
mod cluster_layers;
mod common;
mod config;
mod copy_rate;
mod crash;
mod dashboard;
mod demo;
mod events;
mod examples;
mod files;
mod flood;
mod formats;
mod founding;
mod gateway;
mod handlers;
mod help;
mod incremental;
mod interface;
mod jobs;
mod joins;
mod journey;
mod json;
mod kubo_routes;
mod limits;
mod linearizable;
mod links;
mod metadata;
mod moving;
mod names;
mod pinning;
mod pins;
mod plugins;
mod privacy;
mod programs;
mod progress;
mod pubsub;
mod registry;
mod released;
mod remote_reads;
mod replication;
mod repo;
mod retrieval;
mod rolling;
mod rpc;
mod s3_server;
mod scheduling;
mod service;
mod serving;
mod several;
mod stalls;
mod steering;
mod swarm;
mod syncs;
mod through;
mod tiers;
mod user_files;
