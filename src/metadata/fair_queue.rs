//! Sans-IO: gossip that waits for validation. Publishers take turns, so a flood delays and
//! displaces only itself.

use std::collections::VecDeque;

use crate::base::PeerId;

/// Most messages that wait.
const MAX_MESSAGES: usize = 64;

/// A queue for each publisher, in the order of their turns; none is empty.
pub struct FairQueue<T>(VecDeque<(PeerId, VecDeque<T>)>);

impl<T> FairQueue<T> {
    pub fn new() -> Self {
        FairQueue(VecDeque::new())
    }

    /// Adds a message. If there are too many, the newest of the longest queue is returned.
    pub fn push(&mut self, publisher: PeerId, message: T) -> Option<T> {
        match self.0.iter_mut().find(|(peer, _)| *peer == publisher) {
            Some((_, queue)) => queue.push_back(message),
            None => self.0.push_back((publisher, [message].into())),
        }
        if self.0.iter().map(|(_, queue)| queue.len()).sum::<usize>() <= MAX_MESSAGES {
            return None;
        }
        let dropped = self
            .0
            .iter_mut()
            .max_by_key(|(_, queue)| queue.len())?
            .1
            .pop_back();
        self.0.retain(|(_, queue)| !queue.is_empty());
        dropped
    }

    pub fn pop(&mut self) -> Option<T> {
        let (publisher, mut queue) = self.0.pop_front()?;
        let message = queue.pop_front();
        if !queue.is_empty() {
            self.0.push_back((publisher, queue));
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_waits_for_one_of_a_flood() {
        let mut queue = FairQueue::new();
        let flood = PeerId::random();
        assert_eq!(
            (0..1_000)
                .filter_map(|_| queue.push(flood, "flood"))
                .count(),
            1_000 - MAX_MESSAGES
        );
        assert_eq!(queue.push(PeerId::random(), "other"), Some("flood"));
        assert_eq!([queue.pop(), queue.pop()], [Some("flood"), Some("other")]);
        assert_eq!(std::iter::from_fn(|| queue.pop()).count(), MAX_MESSAGES - 2);
    }
}
