//! Sans-IO: the description of a setting that the cluster can hold.

/// The allowed values of a setting.
#[derive(Clone, Copy, Debug)]
pub enum Allowed {
    /// A whole number from the first to the second.
    Range(u64, u64),
    /// The texts that this function reads as numbers: it gets the setting's name and a text, and
    /// its error says what is allowed.
    Read(fn(&str, &str) -> Result<u64, String>),
}

/// A setting of the cluster, or one of its members' that it can set for all; the values are whole
/// numbers.
#[derive(Clone, Debug)]
pub struct ClusterKey {
    /// Its name.
    pub name: &'static str,
    /// Its value unless it is set.
    pub default: u64,
    /// Its allowed values.
    pub allowed: Allowed,
    /// Whether a majority of the masters has to agree to a change.
    pub guarded: bool,
    /// Its description.
    pub about: &'static str,
}
