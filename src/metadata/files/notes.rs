//! Sans-IO: what an import tells its user, once for each kind of remark and column.

/// Most notes; further remarks are only counted.
const MAX_NOTES: usize = 100;

struct Note {
    kind: &'static str,
    column: String,
    first: String,
    more: u64,
}

#[derive(Default)]
pub struct Notes {
    notes: Vec<Note>,
    omitted: u64,
    closed: bool,
}

impl Notes {
    pub fn add(&mut self, kind: &'static str, column: &str, sentence: impl FnOnce() -> String) {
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
    pub fn close(&mut self) {
        self.closed = true;
    }

    pub fn sentences(&self) -> Vec<String> {
        let sentence = |Note {
                            column,
                            first,
                            more,
                            ..
                        }: &Note| {
            let column = if column.is_empty() {
                String::new()
            } else {
                format!("{column}: ")
            };
            let more = if *more == 0 {
                String::new()
            } else {
                format!(" ({more} more like it)")
            };
            format!("{column}{first}{more}")
        };
        let omitted =
            (self.omitted > 0).then(|| format!("{} more notes are left out", self.omitted));
        self.notes.iter().map(sentence).chain(omitted).collect()
    }
}
