//! Sans-IO: files with an access key: AWS's profiles, lines `NAME=VALUE`, and the CSV of Amazon's
//! console.

use object_store::aws::AwsCredential;

pub(super) const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub(super) const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
pub(super) const DEFAULT_PROFILE: &str = "default";

/// Reads the key of a profile. The error is the rest of a sentence that starts with the file's
/// name, and never quotes the file.
pub(super) fn parse(text: &str, profile: &str) -> Result<AwsCredential, String> {
    if let Some(key) = key(&|name| value(text, profile, name)) {
        return Ok(key);
    }

    let needs = format!("needs the lines {KEY_ID}=… and {SECRET}=…");
    if profile != DEFAULT_PROFILE {
        return Err(format!(
            "{needs} in [{profile}]; profiles with a role, SSO or a process are not supported"
        ));
    }

    let mut keys = [',', ';', '\t']
        .into_iter()
        .find_map(|separator| table(text, separator))
        .unwrap_or_default();
    if keys.len() > 1 {
        return Err(format!("has {} keys; keep one row", keys.len()));
    }
    keys.pop().ok_or_else(|| {
        format!(
            "{needs}, outside any section or in [default] (`--profile` selects another), or the \
             CSV columns 'Access key ID' and 'Secret access key'"
        )
    })
}

/// The key in the variables that `get` looks up.
pub(super) fn key(get: &dyn Fn(&str) -> Option<String>) -> Option<AwsCredential> {
    let get = |name| header_text(&get(name)?);
    Some(AwsCredential {
        key_id: get(KEY_ID)?,
        secret_key: get(SECRET)?,
        token: get(TOKEN),
    })
}

/// The trimmed value, if it is safe in an HTTP header.
fn header_text(value: &str) -> Option<String> {
    let value = value.trim();
    (!value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic()))
        .then(|| value.to_owned())
}

pub(super) fn has_profiles(text: &str) -> bool {
    lines(text).any(|line| section(line).is_some())
}

/// The last value of `name` in a profile. Lines above the first section belong to the default
/// profile.
pub(super) fn value(text: &str, profile: &str, name: &str) -> Option<String> {
    let mut current = DEFAULT_PROFILE;
    let mut found = None;
    for line in lines(text) {
        current = section(line).unwrap_or(current);
        if let Some((key, value)) = line.strip_prefix("export ").unwrap_or(line).split_once('=')
            && current == profile
            && key.trim().eq_ignore_ascii_case(name)
        {
            found = value.split_whitespace().next();
        }
    }

    found.map(|value| value.trim_matches(['"', '\'']).to_owned())
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\n', '\r']).map(str::trim)
}

/// The name in `[NAME]`, or in `[profile NAME]` as AWS's config file has it.
fn section(line: &str) -> Option<&str> {
    let name = line.strip_prefix('[')?.split(']').next()?.trim();
    Some(
        name.strip_prefix("profile ")
            .unwrap_or(name)
            .trim()
            .trim_matches('"'),
    )
}

/// The keys in a CSV table; `None` if no row names their columns.
fn table(text: &str, separator: char) -> Option<Vec<AwsCredential>> {
    let mut rows = text.split(['\n', '\r']).map(|line| cells(line, separator));
    let (id, secret) = rows.find_map(|row| {
        let column = |name: &str| row.iter().position(|cell| cell.eq_ignore_ascii_case(name));
        column("Access key ID").zip(column("Secret access key"))
    })?;

    let keys = rows.filter_map(|row| {
        let cell = |at: usize| header_text(row.get(at)?);
        Some(AwsCredential {
            key_id: cell(id)?,
            secret_key: cell(secret)?,
            token: None,
        })
    });
    Some(keys.collect())
}

fn cells(line: &str, separator: char) -> Vec<&str> {
    let mut is_quoted = false;
    let ends_cell = |c: char| {
        is_quoted ^= c == '"';
        c == separator && !is_quoted
    };
    line.split(ends_cell)
        .map(|cell| cell.trim().trim_matches('"').trim())
        .collect()
}
