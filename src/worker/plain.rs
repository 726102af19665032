//! Sans-IO: turns what a program printed for a terminal into plain text.

/// Removes colours and other escape sequences, and keeps the last frame of each line that a
/// progress bar has drawn again after a carriage return.
pub fn plain_text(printed: &str) -> String {
    let mut text = String::with_capacity(printed.len());

    // Line by line, so that an unfinished escape sequence cannot hide the rest.
    for line in printed.split_inclusive('\n') {
        let last_frame = line
            .trim_end_matches('\n')
            .rsplit('\r')
            .map(|frame| anstream::adapter::strip_str(frame).to_string())
            .find(|frame| !frame.trim().is_empty())
            .unwrap_or_default();

        text.extend(last_frame.chars().filter(|c| *c == '\t' || !c.is_control()));
        if line.ends_with('\n') {
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_and_earlier_frames_are_removed() {
        for (printed, expected) in [
            ("\x1b[32mok\x1b[0m\n", "ok\n"),
            ("\r 0%\r50%\r100%\ndone", "100%\ndone"),
            ("one\r\n\r\ntwo\r\n", "one\n\ntwo\n"),
            ("50%\r\x1b[K   \r\n", "50%\n"),
            ("\x1b]0;a title\x07\tné\u{9b}\n", "\tné\n"),
            ("cut \x1b]0;never ended\nnext\n", "cut \nnext\n"),
        ] {
            assert_eq!(plain_text(printed), expected, "{printed:?}");
        }
    }
}
