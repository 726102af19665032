//! Texts of other nodes, made safe for a terminal.

/// Escapes control characters, with which a text could forge lines or steer the terminal.
pub fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    text.chars().for_each(|c| {
        if c.is_control() {
            out.extend(c.escape_default())
        } else {
            out.push(c)
        }
    });
    out
}
