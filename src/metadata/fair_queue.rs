//! Sans-IO: gossip that waits for validation. Publishers take turns, so a flood delays and
//! displaces only itself.

use std::collections::VecDeque;

use ipfs_kit_base::PeerId;

/// Most messages that wait.
const MAX_MESSAGES: usize = 64;

/// A queue for each publisher, in the order of their turns; none is empty.
pub(crate) struct FairQueue<T> {
    queues: VecDeque<(PeerId, VecDeque<T>)>,
}

impl<T> FairQueue<T> {
    pub(crate) fn new() -> Self {
        FairQueue {
            queues: VecDeque::new(),
        }
    }

    /// Adds a message. If there are too many, drops the newest of the longest queue and returns it.
    pub(crate) fn push(&mut self, publisher: PeerId, message: T) -> Option<T> {
        match self.queues.iter_mut().find(|(peer, _)| *peer == publisher) {
            Some((_, queue)) => queue.push_back(message),
            None => self.queues.push_back((publisher, [message].into())),
        }

        let total: usize = self.queues.iter().map(|(_, queue)| queue.len()).sum();
        if total <= MAX_MESSAGES {
            return None;
        }

        let (_, longest) = self
            .queues
            .iter_mut()
            .max_by_key(|(_, queue)| queue.len())?;
        let dropped = longest.pop_back();
        self.queues.retain(|(_, queue)| !queue.is_empty());
        dropped
    }

    /// Takes the oldest message of the next publisher, round-robin.
    pub(crate) fn pop(&mut self) -> Option<T> {
        let (publisher, mut queue) = self.queues.pop_front()?;
        let message = queue.pop_front();
        if !queue.is_empty() {
            self.queues.push_back((publisher, queue));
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
