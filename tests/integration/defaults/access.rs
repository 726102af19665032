//! Who may call the API, and which settings a daemon follows.

mod callers;
mod settings;
