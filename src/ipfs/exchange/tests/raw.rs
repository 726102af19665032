//! A mock peer that speaks raw Bitswap messages.

use super::*;

/// A mock peer: forwards received messages to the test, which writes the replies.
pub(super) struct Raw {
    pub(super) net: Net,
    pub(super) messages: mpsc::Receiver<(PeerId, IncomingMessage)>,
    pub(super) tasks: Tasks,
}

impl Raw {
    pub(super) async fn new(protocols: &'static [&'static str]) -> Raw {
        let tasks = Tasks::new();
        let net = net(&tasks).await;
        let mut inbound = net.streams().accept(protocols, Class::Bulk, 64);
        let (out, messages) = mpsc::channel(1024);

        let group = tasks.clone();
        tasks.spawn("raw", async move {
            while let Some(mut inbound) = inbound.recv().await {
                let out = out.clone();
                group.spawn("raw stream", async move {
                    while let Ok(Some(length)) = frame::read_length(&mut inbound.stream).await {
                        let Ok(body) = frame::read_body(&mut inbound.stream, length).await else {
                            return;
                        };
                        let _ = out.send((inbound.peer, decode(body).unwrap())).await;
                    }
                });
            }
        });

        Raw {
            net,
            messages,
            tasks,
        }
    }

    /// Sends a message on a new stream, as Go nodes do.
    pub(super) async fn send(&self, to: PeerId, protocols: &[&'static str], segments: Vec<Bytes>) {
        let (_, mut stream) = soon("open", self.net.streams().open(to, protocols, Class::Bulk))
            .await
            .unwrap();
        frame::write_segments(&mut stream, &segments).await.unwrap();
        stream.close().await.unwrap();
    }

    pub(super) async fn next_wants(&mut self) -> (PeerId, Vec<WantlistEntry>) {
        loop {
            let (peer, message) = soon("a message", self.messages.recv()).await.unwrap();
            if !message.entries.is_empty() {
                return (peer, message.entries);
            }
        }
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}
