//! Keeps the digits of long numbers, which a task's values may have, from readers that round them.

use std::{borrow::Cow, sync::LazyLock};

use regex::{Captures, Regex};

/// A string or a number of JSON.
static TOKEN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#""(?:[^"\\]|\\.)*"|-?[0-9][-+.0-9eE]*"#).expect("it is valid"));

/// The same JSON, with a string in place of each number that 64 bits cannot hold.
pub(super) fn quote(json: &str) -> Cow<'_, str> {
    TOKEN.replace_all(json, |found: &Captures<'_>| match &found[0] {
        token if is_rounded(token) => format!("\"{token}\""),
        token => token.to_owned(),
    })
}

fn is_rounded(token: &str) -> bool {
    let is_integer = token.parse::<i64>().is_ok() || token.parse::<u64>().is_ok();
    let differs =
        |float: f64| significant_digits(&format!("{float:e}")) != significant_digits(token);
    !is_integer && token.parse().is_ok_and(differs)
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.chars().take_while(|c| !matches!(c, 'e' | 'E'));
    let digits = String::from_iter(mantissa.filter(char::is_ascii_digit));
    digits.trim_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_that_would_be_rounded_are_quoted() {
        let kept =
            r#"[0,-1,18446744073709551615,1.50,1.2345678901234568e-05,"\"123456789012345678901"]"#;
        assert_eq!(quote(kept), kept);

        assert_eq!(
            quote(r#"{"a\\":-123456789012345678901,"b":[0.1000000000000000000001]}"#),
            r#"{"a\\":"-123456789012345678901","b":["0.1000000000000000000001"]}"#
        );
    }
}
