//! Makes the daemon a member of its cluster, by a token or by a secret, and starts what keeps it
//! one.

use std::time::Duration;

use super::{
    DaemonArgs,
    joining::{Joiner, token_reader},
};
use crate::{
    cli::Failure,
    cluster::{AutoRole, Credential, Enrolment, FoundingOptions, state::facts::Facts},
    config::{Config, Join, Settings},
    node::Node,
};

/// The way of this start into its cluster.
pub(super) struct Membership {
    joiner: Option<Joiner>,
    founding: Option<FoundingOptions>,
    enrolment: Option<Enrolment>,
    /// Whether the daemon joins or founds by its static settings.
    enrols: bool,
    limit: Duration,
    auto: Option<(AutoRole, Credential)>,
    facts: Facts,
}

impl Membership {
    /// Also notes the coming join in `config`, from which a starting node takes the defaults of its
    /// role.
    pub(super) fn new(
        args: &DaemonArgs,
        config: &mut Config,
        settings: &Settings,
    ) -> Result<Self, Failure> {
        let auto = settings.auto_role();
        config.role = auto
            .map(|auto| auto.first_role(&config.repo, config.storage.max))
            .or(config.role);
        let mut founding = settings.founding(config)?;
        if let (Some(options), Some(_)) = (&mut founding, &args.token) {
            options.expect = None;
        }
        let by_settings = founding
            .as_ref()
            .filter(|by| args.token.is_none() && (by.expect.is_some() || !by.join.is_empty()));
        let joiner = if by_settings.is_some() {
            None
        } else {
            Joiner::new(args, config, auto.is_some())?
        };
        let expected = |by: &FoundingOptions| Join {
            addresses: Vec::new(),
            token: String::new(),
            role: by.role().ok().or(by.role),
        };
        config.join = joiner
            .as_ref()
            .map(Joiner::expected)
            .or(by_settings.map(expected));
        Ok(Membership {
            joiner,
            enrols: by_settings.is_some(),
            founding,
            enrolment: None,
            limit: config
                .timeout
                .filter(|_| !args.join.is_empty())
                .unwrap_or(Duration::MAX),
            auto: auto.map(|auto| {
                (
                    auto,
                    Credential::Token(Box::new(token_reader(args, config))),
                )
            }),
            facts: settings.facts(config),
        })
    }

    /// The steps before the API serves.
    pub(super) async fn begin(&mut self, node: &Node) -> Result<(), Failure> {
        let cluster = &node.online()?.cluster;
        cluster.describe(self.facts.clone());
        if let Some(options) = self.founding.take() {
            if let (Err(error), true) = (
                options.secrets(),
                cluster.membership().is_some() || !self.enrols,
            ) {
                tracing::warn!("{error}");
            }
            self.enrolment = Some(cluster.enrolment(options)?);
        }
        // Requests wait for the first attempt, instead of being told that the node is in no
        // cluster.
        if let Some(joiner) = self
            .joiner
            .as_mut()
            .filter(|_| cluster.membership().is_none())
        {
            joiner.attempt(node).await?;
        }
        Ok(())
    }

    /// Returns when the node is a member, if it is to be one.
    pub(super) async fn finish(self, node: &Node) -> Result<(), Failure> {
        let cluster = &node.online()?.cluster;
        let tasks = node.tasks();
        let limit = self.limit;
        if let Some(joiner) = self.joiner {
            joiner.finish(node).await?;
        }
        if let Some(enrolment) = self.enrolment.clone().filter(|_| self.enrols) {
            if cluster.membership().is_none() {
                tokio::time::timeout(limit, enrolment.complete())
                    .await
                    .unwrap_or(Ok(()))?;
                let late = |why| {
                    Failure::new(format!(
                        "{why}; gave up after {limit:?}, and --timeout 0 waits for ever"
                    ))
                };
                cluster.check_member().map_err(late)?;
                node.apply_storage_limit()?;
            }
            tasks.spawn("confirmation of the membership", enrolment.confirm());
        }
        if let Some((needs, token)) = self.auto {
            let credential = self.enrolment.map_or(token, Credential::Secret);
            let node = node.clone();
            tasks.spawn(
                "role by resources",
                cluster
                    .clone()
                    .follow_resources(needs, credential, move || node.storage_max()),
            );
        }
        Ok(())
    }
}
