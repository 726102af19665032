//! With default settings nothing leaks, nothing is lost, and no result is wrong.

mod access;
mod content;
mod datasets;
mod jobs;
mod pins;
mod privacy;
mod tasks;
