//! Sans-IO: the description of a setting that the cluster can hold.

/// The allowed values of a setting.
#[derive(Clone, Copy, Debug)]
pub enum Allowed {
    /// An integer in this inclusive range.
    Range(u64, u64),
    /// The texts that this parser accepts. It takes the setting's name and a text, and its error
    /// says what is allowed.
    Read(fn(&str, &str) -> Result<u64, String>),
}

/// A setting of the cluster, or a member setting that the cluster can set for all members. Values
/// are integers.
#[derive(Clone, Debug)]
pub struct ClusterKey {
    /// The setting's name.
    pub name: &'static str,
    /// The value while the setting is unset.
    pub default: u64,
    /// The allowed values.
    pub allowed: Allowed,
    /// Whether a majority of the masters has to agree to a change.
    pub guarded: bool,
    /// The description that users see.
    pub about: &'static str,
}
