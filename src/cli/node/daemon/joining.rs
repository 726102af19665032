//! Joins the cluster that flags or settings name. A master or token file that is not there yet is
//! waited for; a refusal is final.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::DaemonArgs;
use crate::{
    base::{HasKind, Kind, Multiaddr, Role, backoff::Backoff, random, time},
    cli::Failure,
    cluster::{Cluster, Token},
    config::{Config, Join},
    node::Node,
};

const RETRY: Backoff = Backoff {
    base: Duration::from_millis(250),
    max: Duration::from_secs(5),
};
/// How often the same obstacle is logged.
const REMINDER: Duration = Duration::from_secs(60);

enum TokenSource {
    Given(String),
    /// Read for each attempt.
    File(PathBuf),
}

enum State {
    New,
    Waiting { obstacle: String, logged: Instant },
    Joined,
}

/// A join, over as many attempts as it needs.
pub(super) struct Joiner {
    addresses: Vec<Multiaddr>,
    role: Option<Role>,
    /// Whether the node takes a lesser role if its token admits no more.
    or_lesser: bool,
    token: TokenSource,
    began: Instant,
    limit: Duration,
    state: State,
}

impl Joiner {
    /// `None` when this start needs no join.
    pub(super) fn new(
        args: &DaemonArgs,
        config: &Config,
        or_lesser: bool,
    ) -> Result<Option<Joiner>, Failure> {
        let by_flags = !args.join.is_empty() || args.token.is_some();
        Ok(token_source(args, config)?.map(|token| Joiner {
            addresses: config.join_addresses.clone(),
            role: config.role,
            or_lesser,
            token,
            began: time::now(),
            limit: config.timeout.filter(|_| by_flags).unwrap_or(Duration::MAX),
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
            .filter(|_| self.or_lesser)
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
                    format!("cannot join: cluster.token_file {}: {e}", path.display()),
                )
            }),
        }
    }

    /// Tries once; fails only if trying again cannot help.
    pub(super) async fn attempt(&mut self, node: &Node) -> Result<(), Failure> {
        let obstacle = match self.token() {
            Ok(token) => match node.join(&self.request(token)).await {
                Ok(()) => {
                    self.state = State::Joined;
                    return Ok(());
                }
                Err(error)
                    if matches!(error.kind(), Kind::Offline | Kind::Timeout | Kind::Busy) =>
                {
                    error.to_string()
                }
                Err(error) => return Err(error.into()),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => error.to_string(),
            Err(error) => return Err(Failure::new(error.to_string())),
        };
        if !matches!(&self.state, State::Waiting { obstacle: last, logged } if *last == obstacle && logged.elapsed() < REMINDER)
        {
            tracing::warn!("{obstacle}; trying again");
            node.online()?
                .cluster
                .explain_absence(format!("it is still trying to join ({obstacle})"));
            self.state = State::Waiting {
                obstacle,
                logged: time::now(),
            };
        }
        Ok(())
    }

    /// Tries until the node is a member. The time limit never cuts the first attempt short.
    pub(super) async fn finish(mut self, node: &Node) -> Result<(), Failure> {
        if matches!(self.state, State::New) {
            self.attempt(node).await?;
        }
        let left = self.limit.saturating_sub(self.began.elapsed());
        tokio::time::timeout(left, self.retry(node))
            .await
            .unwrap_or(Ok(()))?;
        match self.state {
            State::Waiting { obstacle, .. } => Err(Failure::new(format!(
                "{obstacle}; gave up after {:?}, and --timeout 0 waits for ever",
                self.limit
            ))),
            State::New | State::Joined => Ok(()),
        }
    }

    async fn retry(&mut self, node: &Node) -> Result<(), Failure> {
        let mut failures = 0u32;
        while matches!(self.state, State::Waiting { .. }) {
            failures = failures.saturating_add(1);
            tokio::time::sleep(RETRY.wait(failures, random::fraction())).await;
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
            "--join needs --token TOKEN, or the setting cluster.token_file or cluster.secret_file",
        ));
    }
    if Cluster::role_on_disk(&config.repo)?.is_none() {
        let why = "cluster.join is set, but cluster.token_file is not; make a token with \
                   'ipfs-kit cluster token create' and save it in a file, or set cluster.secret_file";
        return Ok(Some(TokenSource::File(
            file.ok_or_else(|| Failure::new(why))?,
        )));
    }
    // A member may have deleted its token since the first join.
    let Some(token) = file.and_then(|file| read_token(&file).ok()) else {
        return Ok(None);
    };
    let joins = match Cluster::has_expired_on_disk(&config.repo)? {
        // With the token of its first join, which has expired too, the node starts as a plain peer.
        true => token
            .parse()
            .is_ok_and(|token: Token| token.expires_ms > time::unix_ms()),
        false => !args.join.is_empty(),
    };
    Ok(joins.then_some(TokenSource::Given(token)))
}

/// Reads the token of the flag, or else the one that is in the file by then.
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

/// An empty file counts as missing: a shell creates it before the token is printed.
fn read_token(path: &Path) -> io::Result<String> {
    match std::fs::read_to_string(path)?
        .trim_start_matches('\u{feff}')
        .trim()
    {
        "" => Err(io::Error::new(io::ErrorKind::NotFound, "it is empty")),
        token => Ok(token.to_owned()),
    }
}
