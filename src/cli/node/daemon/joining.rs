//! Joins the cluster given by flags or settings. The daemon waits for a master or a token file that
//! does not exist yet, but a refusal is final.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use ipfs_kit_base::{
    Multiaddr, Role,
    backoff::Backoff,
    retry::{Retry, is_transient},
    time,
};
use ipfs_kit_cluster::Token;
use ipfs_kit_config::{Config, Join};
use ipfs_kit_member::Cluster;
use ipfs_kit_node::Node;
use ipfs_kit_server::http::access;

use super::DaemonArgs;
use crate::cli::Failure;

/// Starts short, because members often start moments before their master, and ends long, because
/// many members may wait for it for hours.
const JOIN_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(250),
    max: Duration::from_secs(5),
};
/// How often the same error is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

enum TokenSource {
    Given(String),
    /// A file that is read again for each attempt.
    File(PathBuf),
}

enum State {
    New,
    Waiting { reason: String, logged_at: Instant },
    Joined,
}

/// A join, over as many attempts as it needs.
pub(super) struct Joiner {
    addresses: Vec<Multiaddr>,
    role: Option<Role>,
    /// Whether the node accepts a lesser role if its token does not allow the requested one.
    allow_lesser_role: bool,
    token: TokenSource,
    started: Instant,
    timeout: Duration,
    state: State,
}

impl Joiner {
    /// `None` when this start needs no join.
    pub(super) fn new(
        args: &DaemonArgs,
        config: &Config,
        allow_lesser_role: bool,
    ) -> Result<Option<Joiner>, Failure> {
        let by_flags = !args.join.is_empty() || args.token.is_some();
        let Some(token) = token_source(args, config)? else {
            return Ok(None);
        };

        Ok(Some(Joiner {
            addresses: config.join_addresses.clone(),
            role: config.role,
            allow_lesser_role,
            token,
            started: time::now(),
            timeout: config.timeout.filter(|_| by_flags).unwrap_or(Duration::MAX),
            state: State::New,
        }))
    }

    /// The request as far as it is known, from which a starting node takes the defaults of its
    /// role.
    pub(super) fn expected(&self) -> Join {
        self.request(self.token().unwrap_or_default())
    }

    fn request(&self, token: String) -> Join {
        let highest = token
            .parse::<Token>()
            .ok()
            .filter(|_| self.allow_lesser_role)
            .map(|token| token.role);
        Join {
            addresses: self.addresses.clone(),
            token,
            role: self.role.max(highest),
        }
    }

    fn token(&self) -> io::Result<String> {
        match &self.token {
            TokenSource::Given(token) => Ok(token.clone()),
            TokenSource::File(path) => read_token(path).map_err(|e| {
                io::Error::new(
                    e.kind(),
                    format!(
                        "cannot join: failed to read cluster.token_file {}: {e}",
                        path.display()
                    ),
                )
            }),
        }
    }

    /// Tries once; fails only if trying again cannot help.
    pub(super) async fn attempt(&mut self, node: &Node) -> Result<(), Failure> {
        let reason = match self.token() {
            Ok(token) => match node.join(&self.request(token)).await {
                Ok(()) => {
                    self.state = State::Joined;
                    return Ok(());
                }
                Err(error) if is_transient(&error) => error.to_string(),
                Err(error) => return Err(error.into()),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => error.to_string(),
            Err(error) => return Err(Failure::new(error.to_string())),
        };

        let was_logged_recently = match &self.state {
            State::Waiting {
                reason: previous,
                logged_at,
            } => *previous == reason && logged_at.elapsed() < LOG_INTERVAL,
            State::New | State::Joined => false,
        };
        if !was_logged_recently {
            warn!("{reason}; trying again");
            node.online()?
                .cluster
                .explain_absence(format!("it is still trying to join ({reason})"));
            self.state = State::Waiting {
                reason,
                logged_at: time::now(),
            };
        }
        Ok(())
    }

    /// Tries until the node is a member. The time limit never cuts the first attempt short.
    pub(super) async fn finish(mut self, node: &Node) -> Result<(), Failure> {
        if matches!(self.state, State::New) {
            self.attempt(node).await?;
        }

        let remaining = self.timeout.saturating_sub(self.started.elapsed());
        tokio::time::timeout(remaining, self.retry(node))
            .await
            .unwrap_or(Ok(()))?;

        match self.state {
            State::Waiting { reason, .. } => Err(Failure::new(format!(
                "{reason}; gave up after {:?}; pass `--timeout 0` to wait indefinitely",
                self.timeout
            ))),
            State::New | State::Joined => Ok(()),
        }
    }

    async fn retry(&mut self, node: &Node) -> Result<(), Failure> {
        let mut retry = Retry::new(JOIN_BACKOFF);
        while matches!(self.state, State::Waiting { .. }) {
            retry.wait().await;
            match node.online()?.cluster.membership() {
                // Machines may share their settings, and the operator has founded the cluster on
                // this one.
                Some(_) => self.state = State::Joined,
                None => self.attempt(node).await?,
            }
        }
        Ok(())
    }
}

/// The source of the join token, or `None` if this start does not join by token.
fn token_source(args: &DaemonArgs, config: &Config) -> Result<Option<TokenSource>, Failure> {
    if let Some(token) = &args.token {
        return Ok(Some(TokenSource::Given(token.clone())));
    }
    if config.join_addresses.is_empty() {
        return Ok(None);
    }

    let file = config
        .token_file
        .as_ref()
        .map(|file| config.path(file, std::env::var_os("HOME")));
    if file.is_none() && !args.join.is_empty() {
        return Err(Failure::new(
            "`--join` needs `--token TOKEN`, or the setting `cluster.token_file` or \
             `cluster.secret_file`; create a token on a master with \
             `ipfs-kit cluster token create --role worker`. To use a peer without joining its \
             cluster, run `ipfs-kit bootstrap add ADDR`",
        ));
    }

    if Cluster::role_on_disk(&config.repo)?.is_none() {
        return match file {
            Some(file) => Ok(Some(TokenSource::File(file))),
            None => Err(Failure::new(
                "`cluster.join` is set, but `cluster.token_file` is not; create a token with \
                 `ipfs-kit cluster token create` and save it in a file, or set \
                 `cluster.secret_file`",
            )),
        };
    }

    // A member may have deleted its token since the first join.
    let Some(token) = file.and_then(|file| read_token(&file).ok()) else {
        return Ok(None);
    };
    let joins = if Cluster::has_expired_on_disk(&config.repo)? {
        // If the token has expired as well as the membership, the node starts as a plain peer.
        token
            .parse()
            .is_ok_and(|token: Token| token.expires_ms > time::unix_ms())
    } else {
        !args.join.is_empty()
    };
    Ok(joins.then_some(TokenSource::Given(token)))
}

/// Returns a function that gives the token of `--token`, or else the current content of the token
/// file.
pub(super) fn token_reader(
    args: &DaemonArgs,
    config: &Config,
) -> impl Fn() -> Option<Token> + use<> {
    let file = config
        .token_file
        .as_ref()
        .map(|file| config.path(file, std::env::var_os("HOME")));
    let given = args.token.clone();
    move || {
        given
            .clone()
            .or_else(|| read_token(file.as_ref()?).ok())?
            .parse()
            .ok()
    }
}

/// Reads a token file. An empty file counts as missing, because a shell creates it before the token
/// is printed.
fn read_token(path: &Path) -> io::Result<String> {
    match access::read_token(path)?.trim() {
        "" => Err(io::Error::new(io::ErrorKind::NotFound, "it is empty")),
        token => Ok(token.to_owned()),
    }
}
