//! Sans-IO: converts numbers to the form 1234.50, which queries can compare.

use std::net::Ipv4Addr;

use super::columns::Readings;

/// The characters that may separate groups of digits.
const GROUP_MARKS: [char; 8] = [
    ',', '.', ' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '\u{2019}',
];

/// The text as a plain number, read with a decimal point and with a decimal comma.
pub(super) fn readings(text: &str) -> Readings {
    ['.', ','].map(|mark| plain(text, mark))
}

/// Like [`readings`], for a column that may hold anything: an IPv4 address is not a number.
pub(crate) fn property_readings(text: &str) -> Readings {
    if text.parse::<Ipv4Addr>().is_ok() {
        [None, None]
    } else {
        readings(text)
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The number in `text` with a decimal point and without group marks.
fn plain(text: &str, decimal_mark: char) -> Option<String> {
    let (sign, rest) = text
        .strip_prefix(['-', '\u{2212}'])
        .map_or(("", text), |rest| ("-", rest));
    let (rest, exponent) = rest.split_at(rest.find(['e', 'E']).unwrap_or(rest.len()));
    let (whole, point, fraction) = rest
        .split_once(decimal_mark)
        .map_or((rest, "", ""), |(a, b)| (a, ".", b));
    let digits = match whole.chars().find(|c| GROUP_MARKS.contains(c)) {
        Some(mark) if exponent.is_empty() => ungrouped(whole, mark)?,
        _ => whole.to_owned(),
    };

    // Digits with a leading zero are a code, such as 0041.
    let is_number = is_digits(&digits)
        && (digits == "0" || !digits.starts_with('0'))
        && (point.is_empty() || is_digits(fraction))
        && (exponent.is_empty() || exponent[1..].parse::<i16>().is_ok());
    is_number.then(|| format!("{sign}{digits}{point}{fraction}{exponent}"))
}

/// The digits of `1,234,567`, or of India's `12,34,567`.
fn ungrouped(whole: &str, mark: char) -> Option<String> {
    let groups: Vec<&str> = whole.split(mark).collect();
    let [first, middle @ .., last] = &groups[..] else {
        return None;
    };
    let all_have = |digits| {
        (1..=digits).contains(&first.len()) && middle.iter().all(|group| group.len() == digits)
    };
    (last.len() == 3 && (all_have(3) || (mark == ',' && all_have(2)))).then(|| groups.concat())
}

/// A whole number, also as `1024.0` or `1.2E+09`.
pub(super) fn whole(plain: &str) -> Option<i64> {
    let exact = |float: f64| (float.fract() == 0.0 && float.abs() < 9e15).then_some(float as i64);
    plain
        .parse()
        .ok()
        .or_else(|| plain.parse().ok().and_then(exact))
}

/// Whether the text is a number with a currency or unit, such as `$9.99` or `12 kg`.
pub(crate) fn has_unit(text: &str) -> bool {
    let is_unit = |word: &str| word.len() <= 3 && word.chars().all(char::is_alphabetic);
    let number = text
        .rsplit_once(' ')
        .filter(|(_, unit)| is_unit(unit))
        .map_or(text, |(number, _)| number);
    let number = number.trim_matches(['$', '€', '£', '¥', '%']).trim();
    number != text && readings(number) != [None, None]
}
