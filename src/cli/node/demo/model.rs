//! The model that the demo trains: a bigram model, which predicts each byte of a text from the one
//! before.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::PathBuf,
};

/// How much of the input is read, so that training stays short.
const MAX_TEXT_BYTES: usize = 256 * 1024;
/// One in this many pairs of bytes is held out from training, to test the model.
const HELD_OUT: usize = 10;

/// A trained model with the result of its test.
pub(super) struct Model {
    /// For each byte, the one that follows it most often.
    pub next_byte: BTreeMap<u8, u8>,
    /// The number of held-out pairs.
    pub tested: usize,
    /// The fraction of held-out pairs that the model predicts correctly.
    pub accuracy: f64,
}

/// The first bytes of `files`, one file after another.
pub(super) fn read_text(files: &[PathBuf]) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    for file in files {
        let missing = MAX_TEXT_BYTES - text.len();
        if missing == 0 {
            break;
        }
        File::open(file)?
            .take(missing as u64)
            .read_to_end(&mut text)?;
    }
    Ok(text)
}

/// Trains and tests a model; `None` if `text` is too short to hold a pair out.
pub(super) fn train(text: &[u8]) -> Option<Model> {
    let mut counts = vec![[0_u32; 256]; 256];
    let mut held_out = Vec::new();
    for (index, pair) in text.windows(2).enumerate() {
        if index % HELD_OUT == HELD_OUT - 1 {
            held_out.push(pair);
        } else {
            counts[usize::from(pair[0])][usize::from(pair[1])] += 1;
        }
    }

    let mut next_byte = BTreeMap::new();
    for (byte, followers) in (0..=u8::MAX).zip(counts) {
        if let Some((1.., most_frequent)) = followers.into_iter().zip(0..=u8::MAX).max() {
            next_byte.insert(byte, most_frequent);
        }
    }

    let tested = held_out.len();
    let predicted = held_out
        .iter()
        .filter(|pair| next_byte.get(&pair[0]) == Some(&pair[1]))
        .count();
    (tested > 0).then_some(Model {
        next_byte,
        tested,
        accuracy: predicted as f64 / tested as f64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accuracy_is_measured_on_pairs_that_training_has_not_seen() {
        // The tenth pair, "ba", is in the training too. The twentieth, "xy", is not.
        let model = train(b"abababababababababaxy").unwrap();
        assert_eq!((model.tested, model.accuracy), (2, 0.5));
        assert!(train(b"short").is_none());
    }
}
