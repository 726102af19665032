//! Sans-IO: the notes that an import shows its user, one for each kind of note and column.

/// Most notes; further remarks are only counted.
const MAX_NOTES: usize = 100;

/// What an import has assumed, merged or skipped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NoteKind {
    AmbiguousDate,
    AmbiguousNumber,
    ConvertedNumber,
    GuessedCentury,
    GuessedDecimalMark,
    NotADate,
    NotANumber,
    RepeatedCid,
    SerialDate,
    SingleTag,
    SkippedTitle,
    TimeProperty,
}

struct Note {
    kind: NoteKind,
    /// The column that the note is about; empty for the whole file.
    column: String,
    /// The sentence about the first occurrence.
    first: String,
    /// The number of further occurrences.
    more: u64,
}

impl Note {
    fn sentence(&self) -> String {
        let mut sentence = self.first.clone();
        if !self.column.is_empty() {
            sentence = format!("{}: {sentence}", self.column);
        }
        if self.more > 0 {
            sentence = format!("{sentence} ({} more like it)", self.more);
        }
        sentence
    }
}

#[derive(Default)]
pub(super) struct Notes {
    notes: Vec<Note>,
    omitted: u64,
    closed: bool,
}

impl Notes {
    /// Adds a note, or counts it if the column already has one of this kind.
    pub(super) fn add(&mut self, kind: NoteKind, column: &str, sentence: impl FnOnce() -> String) {
        if self.closed {
            return;
        }

        match self
            .notes
            .iter()
            .position(|note| note.kind == kind && note.column == column)
        {
            Some(known) => self.notes[known].more += 1,
            None if self.notes.len() == MAX_NOTES => self.omitted += 1,
            None => self.notes.push(Note {
                kind,
                column: column.into(),
                first: sentence(),
                more: 0,
            }),
        }
    }

    /// Ignores further remarks: the same rows are read again.
    pub(super) fn close(&mut self) {
        self.closed = true;
    }

    pub(crate) fn sentences(&self) -> Vec<String> {
        let omitted =
            (self.omitted > 0).then(|| format!("{} more notes are left out", self.omitted));
        self.notes
            .iter()
            .map(Note::sentence)
            .chain(omitted)
            .collect()
    }
}
