//! Makes the daemon a member of its cluster, by a token or by a secret, and starts the tasks that
//! maintain the membership.

use std::time::Duration;

use ipfs_kit_cluster::{FoundingOptions, state::facts::Facts};
use ipfs_kit_config::{Config, Join, Settings};
use ipfs_kit_member::{AutoRole, Credential, Enrolment};
use ipfs_kit_node::Node;

use super::{
    DaemonArgs,
    joining::{Joiner, token_reader},
};
use crate::cli::Failure;

/// How this daemon joins or founds its cluster at startup.
pub(super) struct Membership {
    joiner: Option<Joiner>,
    founding: Option<FoundingOptions>,
    enrolment: Option<Enrolment>,
    /// Whether the daemon joins or founds by its static settings.
    enrols: bool,
    timeout: Duration,
    auto: Option<(AutoRole, Credential)>,
    facts: Facts,
}

impl Membership {
    /// Plans the join and records it in `config`, from which a starting node takes the defaults of
    /// its role.
    pub(super) fn new(
        args: &DaemonArgs,
        config: &mut Config,
        settings: &Settings,
    ) -> Result<Self, Failure> {
        let auto = settings.auto_role();
        if let Some(auto) = auto {
            config.role = Some(auto.first_role(&config.repo, config.storage.max));
        }

        let mut founding = settings.founding(config)?;
        if let Some(options) = &mut founding
            && args.token.is_some()
        {
            options.expect = None;
        }
        let by_settings = founding.as_ref().filter(|options| {
            args.token.is_none() && (options.expect.is_some() || !options.join.is_empty())
        });
        let joiner = if by_settings.is_some() {
            None
        } else {
            Joiner::new(args, config, auto.is_some())?
        };

        let expected = |options: &FoundingOptions| Join {
            addresses: Vec::new(),
            token: String::new(),
            role: options.role().ok().or(options.role),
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
            timeout: config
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

    /// Runs the steps that must precede the API's first request.
    pub(super) async fn begin(&mut self, node: &Node) -> Result<(), Failure> {
        let cluster = &node.online()?.cluster;
        cluster.describe(self.facts.clone());

        if let Some(options) = self.founding.take() {
            if let Err(error) = options.secrets()
                && (cluster.membership().is_some() || !self.enrols)
            {
                warn!("{error}");
            }
            self.enrolment = Some(cluster.enrolment(options)?);
        }

        // Requests wait for the first attempt, instead of being told that the node is in no
        // cluster.
        if let Some(joiner) = &mut self.joiner
            && cluster.membership().is_none()
        {
            joiner.attempt(node).await?;
        }
        Ok(())
    }

    /// Waits until the node is a member, if it joins a cluster, and starts the background tasks.
    pub(super) async fn finish(self, node: &Node) -> Result<(), Failure> {
        let cluster = &node.online()?.cluster;
        let tasks = node.tasks();
        let timeout = self.timeout;

        if let Some(joiner) = self.joiner {
            joiner.finish(node).await?;
        }

        if let Some(enrolment) = self.enrolment.clone().filter(|_| self.enrols) {
            if cluster.membership().is_none() {
                tokio::time::timeout(timeout, enrolment.complete())
                    .await
                    .unwrap_or(Ok(()))?;
                let timed_out = |reason| {
                    Failure::new(format!(
                        "{reason}; gave up after {timeout:?}; pass `--timeout 0` to wait indefinitely"
                    ))
                };
                cluster.check_member().map_err(timed_out)?;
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
