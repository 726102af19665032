//! Sans-IO: the error message for a task kind that no member runs.

/// The maximum number of kinds that one message lists.
const MAX_NAMED: usize = 20;
/// A kind is suggested if its similarity, from 0 to 1, exceeds this.
const MIN_SIMILARITY: f64 = 0.6;

/// The known kind with the most similar spelling, if any is close.
pub fn nearest<'a>(kind: &str, known: &'a [String]) -> Option<&'a str> {
    let score = |known: &str| strsim::normalized_damerau_levenshtein(known, kind);
    let (similarity, best) = known
        .iter()
        .map(|known| (score(known), known))
        .max_by(|a, b| a.0.total_cmp(&b.0))?;
    (similarity > MIN_SIMILARITY).then_some(best)
}

/// The message for a kind that no member runs, with a suggestion and the known kinds.
pub fn unknown(kind: &str, known: &[String]) -> String {
    if known.iter().any(|other| other == kind) {
        return format!(
            "no member that runs tasks of kind '{kind}' is connected to the leader now"
        );
    }

    let suggestion =
        nearest(kind, known).map_or(".".into(), |near| format!("; did you mean '{near}'?"));
    let mut named = known
        .iter()
        .take(MAX_NAMED)
        .cloned()
        .collect::<Vec<_>>()
        .join(", ");
    if known.len() > MAX_NAMED {
        named.push_str(", …");
    }
    if known.is_empty() {
        named.push_str("none");
    }

    format!(
        "no member of this cluster runs tasks of kind '{kind}'{suggestion} Known kinds: {named}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_spelling_is_suggested_and_all_kinds_are_named() {
        let known = ["noop".to_owned(), "word-count".to_owned()];
        for (kind, near) in [
            ("nop", "noop"),
            ("wordcount", "word-count"),
            ("word-cuont", "word-count"),
        ] {
            assert_eq!(nearest(kind, &known), Some(near));
            let text = unknown(kind, &known);
            assert!(
                [kind, "did you mean", "noop, word-count"]
                    .iter()
                    .all(|part| text.contains(part)),
                "{text}"
            );
        }

        assert_eq!(nearest("rendering", &known), None);
        let text = unknown("rendering", &known);
        assert_eq!(
            text,
            "no member of this cluster runs tasks of kind 'rendering'. Known kinds: noop, word-count"
        );
        assert!(unknown("noop", &[]).ends_with("Known kinds: none"));
        assert_eq!(
            unknown("noop", &known),
            "no member that runs tasks of kind 'noop' is connected to the leader now"
        );

        let many: Vec<String> = (0..1_000).map(|n| format!("kind-{n}")).collect();
        assert!(unknown("x", &many).len() < 400);
    }
}
