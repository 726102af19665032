//! What must be true. The checks know only what the users were told and what the stores contain.

pub mod attempts;
pub mod ending;
pub mod health;
pub mod history;
pub mod holds;
pub mod tasks;
pub mod values;
