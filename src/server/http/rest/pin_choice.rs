//! Which of the pins of a CID a request means. Without options it means the caller's own.

use ipfs_kit_base::Kind;
use ipfs_kit_jobs::{shell_option, shell_word};
use ipfs_kit_member::{
    Cluster,
    catalog::{Entry, FOLLOWED, USER},
};

use crate::http::HttpError;

/// The most pins that a refusal describes.
const DESCRIBED_PINS: usize = 5;

/// What a request says about the pin that it means.
pub(super) struct Choice<'a> {
    /// The caller.
    pub author: &'a str,
    pub name: Option<&'a str>,
    pub revision: Option<&'a str>,
}

pub(super) fn revision_text(pin: &Entry) -> String {
    format!("{:016x}", pin.revision())
}

impl Choice<'_> {
    /// The pins of one subject to remove; none if it has no pin of the given name.
    pub(crate) fn to_remove<'p>(
        &self,
        pins: &'p [Entry],
        all: bool,
    ) -> Result<Vec<&'p Entry>, HttpError> {
        let candidates = self.candidates(pins)?;
        if all {
            return Ok(candidates);
        }

        // `rm CID` undoes `add CID`.
        let mut chosen = self.nearest(&candidates);
        if chosen.iter().any(|pin| pin.name.is_none()) {
            chosen.retain(|pin| pin.name.is_none());
        }
        if candidates.is_empty() || have_one_name(&chosen) {
            return Ok(chosen);
        }

        let first = chosen.first().unwrap_or(&candidates[0]);
        let one = pin_command("rm", first, true);
        let advice = match self.name {
            Some(_) => format!("remove them all with `{one} --all`"),
            None => format!(
                "remove one with `{one}`, or all with `{} --all`",
                pin_command("rm", first, false)
            ),
        };
        Err(refusal(&candidates, &chosen, &advice))
    }

    /// Fails if the request has named another's `pin`, but the caller has just removed its own of
    /// that name. A script that repeats its removal must not take a colleague's pin.
    pub(crate) async fn refuse_repetition(
        &self,
        cluster: &Cluster,
        pin: &Entry,
    ) -> Result<(), HttpError> {
        let is_anothers = pin.id.author().is_some_and(|author| author != self.author);
        if !is_anothers || self.revision.is_some() {
            return Ok(());
        }

        let own = pin.id.with_author(Some(self.author), pin.name());
        if !Box::pin(cluster.has_removed_pin(&own)).await? {
            return Ok(());
        }

        let command = pin_command("rm", pin, true);
        let advice = format!("yours is removed already; remove theirs with `{command} --all`");
        Err(refusal(&[pin], &[], &advice))
    }

    /// The pin of `subject` to update.
    pub(crate) fn to_update<'p>(
        &self,
        subject: &str,
        pins: &'p [Entry],
    ) -> Result<&'p Entry, HttpError> {
        let candidates = self.candidates(pins)?;
        let Some(any) = candidates.first() else {
            let message = format!(
                "the cluster has no such pin of {subject}; run `ipfs-kit cluster pin ls` to list \
                 its pins"
            );
            return Err(HttpError::new(Kind::NotFound, message));
        };

        let chosen = self.nearest(&candidates);
        if let Some(pin) = chosen.last().filter(|_| have_one_name(&chosen)) {
            return Ok(pin);
        }

        let advice = match self.name {
            Some(_) => "update it as the member or token that made it".to_owned(),
            None => {
                let name = chosen.first().unwrap_or(any).name();
                let option = shell_option("name", name);
                format!("choose one with `--name`, such as `{option}`")
            }
        };
        Err(refusal(&candidates, &chosen, &advice))
    }

    /// The pins with the given name and revision.
    fn candidates<'p>(&self, pins: &'p [Entry]) -> Result<Vec<&'p Entry>, HttpError> {
        let matches = |pin: &&Entry| {
            self.name.is_none_or(|name| name == pin.name())
                && self.revision.is_none_or(|seen| seen == revision_text(pin))
        };
        let candidates = Vec::from_iter(pins.iter().filter(matches));

        if candidates.is_empty() && self.revision.is_some() {
            let message = "the pin was changed or removed since it was listed; list it again";
            return Err(HttpError::new(Kind::Conflict, message));
        }
        Ok(candidates)
    }

    /// The caller's own pins, or else those of everyone, or else the one that it has singled out.
    fn nearest<'p>(&self, candidates: &[&'p Entry]) -> Vec<&'p Entry> {
        for author in [Some(self.author), None] {
            let pins = candidates.iter().filter(|pin| pin.id.author() == author);
            let pins = Vec::from_iter(pins.copied());
            if !pins.is_empty() {
                return pins;
            }
        }

        let is_explicit = self.name.is_some() || self.revision.is_some();
        match candidates {
            [only] if is_explicit => vec![*only],
            _ => Vec::new(),
        }
    }
}

/// Whether there are pins, all of the same name.
fn have_one_name(pins: &[&Entry]) -> bool {
    let first = pins.first();
    first.is_some_and(|first| pins.iter().all(|pin| pin.name == first.name))
}

/// The command `cluster pin ACTION` for a pin, with or without its `--name`.
pub(super) fn pin_command(action: &str, pin: &Entry, with_name: bool) -> String {
    let mut words = vec![shell_word(pin.id.subject())];
    if ![USER, FOLLOWED].contains(&pin.id.owner.as_str()) {
        words.push(shell_option("owner", &pin.id.owner));
    }
    if with_name {
        words.push(shell_option("name", pin.name()));
    }
    format!("ipfs-kit cluster pin {action} {}", words.join(" "))
}

/// Refuses a request for which none of the `candidates` was `chosen`, or several.
fn refusal(candidates: &[&Entry], chosen: &[&Entry], advice: &str) -> HttpError {
    let describe = |pin: &&Entry| {
        let name = pin.name.as_ref().map(|name| format!("'{name}'"));
        let author = pin.id.author().map(|author| format!(" by {author}"));
        name.unwrap_or_else(|| "one without a name".into()) + &author.unwrap_or_default()
    };
    let mut pins = Vec::from_iter(candidates.iter().take(DESCRIBED_PINS).map(describe));
    if candidates.len() > DESCRIBED_PINS {
        pins.push("and more".into());
    }

    let problem = match chosen {
        [] => "is pinned only by others".to_owned(),
        _ => format!("has {} pins", candidates.len()),
    };
    let subject = candidates[0].id.subject();
    let message = format!("{subject} {problem} ({}); {advice}", pins.join(", "));
    HttpError::new(Kind::Conflict, message)
}
