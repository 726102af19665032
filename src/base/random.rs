//! Randomness: the only module outside tests that generates it. Sans-IO code gets random values as
//! arguments.

/// Draws `N` bytes from the operating system.
///
/// # Panics
/// When the operating system has no randomness to give; nothing safe can be done without it.
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut out = [0u8; N];
    getrandom::fill(&mut out).expect("the operating system gives random bytes");
    out
}

/// A random number from the operating system.
pub fn u64() -> u64 {
    u64::from_le_bytes(bytes())
}

/// A random fraction in [0, 1).
pub fn fraction() -> f64 {
    // An `f64` has 53 bits of precision.
    (u64() >> 11) as f64 / (1u64 << 53) as f64
}
