//! One round of questions to every address of the join list, whose names are resolved anew.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};

use ipfs_kit_base::{Multiaddr, PeerId, Role};
use ipfs_kit_net::{NetError, resolve_host};

use super::{
    Founding,
    ballot::{Ballot, Candidate, View},
    wire::Answer,
};
use crate::link::{Link, member_messages::Outsider};
use crate::membership::meeting::{Dialled, address_of};
use crate::model::{ClusterError, Token, secret::Secret};

/// The timeout for dialling an address and getting its answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(4);

/// The result of a round.
#[derive(Default)]
pub struct Survey {
    /// The first master of the cluster that answered, and its join token. It ends the round.
    pub master: Option<(PeerId, Token)>,
    /// Whether a node that is not a master knows of the cluster.
    pub is_founded: bool,
    /// Why addresses led to no master and no candidate.
    pub errors: BTreeSet<String>,
    candidates: BTreeMap<PeerId, Candidate>,
    /// Whether the join list leads to this node itself.
    is_listed: bool,
    /// The number of listed nodes that did not answer as candidates.
    silent: usize,
}

/// The result of asking one address.
struct Probe {
    addr: Multiaddr,
    /// The peer at the address, if it is known.
    peer: Option<PeerId>,
    answer: Result<Answer, ClusterError>,
}

impl Founding {
    /// A join token for `role` from the first of these masters that gives one.
    pub async fn token(&self, role: Role, masters: Vec<PeerId>) -> Option<Token> {
        let secrets = self
            .secrets_of(role)
            .ok()
            .filter(|secrets| !secrets.is_empty())?;

        for master in masters {
            let probe = self.ask_at(None, address_of(master), role, &secrets).await;
            if let Ok(Answer::Master(token)) = probe.answer {
                return Some(token);
            }
        }
        None
    }

    /// If this member's join addresses lead to a master of another cluster, reports this membership
    /// to that master.
    pub async fn report_stranding(&self, link: &Link) {
        let Some((master, _)) = *link.foreign_master.lock() else {
            return;
        };
        let Ok(secrets) = self.secrets_of(link.role) else {
            return;
        };

        let asking = self.ask(
            master,
            link.role,
            &secrets,
            Some(Outsider::MemberOf(link.cluster)),
        );
        if let Ok(Err(error)) = tokio::time::timeout(ASK_TIMEOUT, asking).await {
            debug!(%error, "failed to report this member to the other cluster");
        }
    }

    fn secrets_of(&self, role: Role) -> Result<Vec<Secret>, ClusterError> {
        Ok(self
            .options
            .secrets()?
            .iter()
            .filter_map(|secret| secret.derive(role))
            .collect())
    }

    /// Asks the join list, and the masters that have called.
    pub async fn survey(&self, role: Role, dialled: &mut Dialled) -> Result<Survey, ClusterError> {
        let secrets = self.secrets_of(role)?;
        let mut survey = Survey::default();

        let mut listed = BTreeSet::<Multiaddr>::new();
        for resolved in join_all(self.options.join.iter().map(resolve_host)).await {
            match resolved {
                Ok(addrs) => listed.extend(addrs),
                Err(error) => {
                    survey.silent += 1;
                    survey.errors.insert(error);
                }
            }
        }

        dialled.retain(|addr, peer| listed.contains(addr) && self.net.peers().is_connected(peer));
        self.callers
            .lock()
            .retain(|peer| self.net.peers().is_connected(peer));
        let mut unlisted = self.callers.lock().clone();
        unlisted.retain(|peer| !dialled.values().any(|known| known == peer));

        let mut asking = FuturesUnordered::new();
        for addr in listed
            .iter()
            .cloned()
            .chain(unlisted.into_iter().map(address_of))
        {
            asking.push(self.ask_at(dialled.get(&addr).copied(), addr, role, &secrets));
        }

        while let Some(Probe { addr, peer, answer }) = asking.next().await {
            let listed = listed.contains(&addr);
            dialled.extend(peer.map(|peer| (addr.clone(), peer)));

            let error = match (answer, peer) {
                (Ok(Answer::Master(token)), Some(peer)) => {
                    return Ok(Survey {
                        master: Some((peer, token)),
                        ..survey
                    });
                }
                (
                    Ok(Answer::Candidate {
                        expect,
                        place,
                        vote,
                    }),
                    Some(peer),
                ) => {
                    if role == Role::Master && self.options.expect.is_some_and(|own| own != expect)
                    {
                        format!("its `cluster.expect` is {expect}")
                    } else {
                        let candidate = Candidate {
                            peer,
                            place,
                            vote,
                            listed,
                        };
                        survey.candidates.entry(peer).or_insert(candidate).listed |= listed;
                        continue;
                    }
                }
                (Err(ClusterError::Net(error)), _) if matches!(*error, NetError::OwnAddress) => {
                    survey.is_listed = true;
                    continue;
                }
                (Ok(Answer::Founded), _) => {
                    survey.is_founded = true;
                    "the node knows of the cluster, but is not one of its masters".into()
                }
                (Ok(_), _) => "the node is not a master with `cluster.expect`".into(),
                (Err(error), _) => error.to_string(),
            };

            survey.silent += usize::from(listed);
            survey.errors.insert(if error.contains(&addr.to_string()) {
                error
            } else {
                format!("{addr}: {error}")
            });
        }

        Ok(survey)
    }

    async fn ask_at(
        &self,
        mut peer: Option<PeerId>,
        addr: Multiaddr,
        role: Role,
        secrets: &[Secret],
    ) -> Probe {
        let asking = async {
            let reached = self
                .net
                .peers()
                .connect(peer.map_or_else(|| addr.clone(), address_of))
                .await?;
            let outsider = (role == Role::Master).then_some(Outsider::MasterAt(self.options.place));
            self.ask(*peer.insert(reached), role, secrets, outsider)
                .await
        };

        let timed_out = ClusterError::Timeout {
            what: "an answer".into(),
            limit: ASK_TIMEOUT,
        };
        let answer = tokio::time::timeout(ASK_TIMEOUT, Box::pin(asking))
            .await
            .unwrap_or(Err(timed_out));
        Probe { addr, peer, answer }
    }

    /// This candidate's view after a survey, the input of [`View::decide`].
    pub fn view(&self, survey: &Survey, expect: usize, vote: Option<Ballot>) -> View {
        let own = Candidate {
            peer: self.net.local_peer(),
            place: self.options.place,
            vote,
            listed: survey.is_listed,
        };
        View {
            expect,
            own,
            others: survey.candidates.values().cloned().collect(),
            silent: survey.silent,
        }
    }
}
