//! `cluster secret`: makes and derives cluster secrets, without a daemon or a repo.

use std::{fs::File, path::PathBuf};

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{Role, random};
use ipfs_kit_cluster::{model::secret::Secret, read_secrets};
use ipfs_kit_config::RoleChoice;

use crate::cli::{Context, Failure, json_help};

#[derive(Args, Debug)]
#[command(after_help = json_help::<SecretOutput>("\
Save the secret in the file that `cluster.secret_file` names, readable only by the daemon. A derived
secret admits its role and lesser ones, and is the same each time.

Examples:
  ipfs-kit cluster secret > master.secret
  ipfs-kit cluster secret | tee master.secret | ipfs-kit cluster secret --role worker --from -"))]
pub(crate) struct SecretArgs {
    /// Derive a secret from each secret in this file; `-` is standard input
    #[arg(long, value_name = "FILE", requires = "role")]
    from: Option<PathBuf>,
    /// Role that the secret admits: master, worker or leecher [default: master]
    #[arg(long, value_name = "ROLE")]
    role: Option<RoleChoice>,
}

#[derive(Serialize, JsonSchema)]
struct SecretOutput {
    /// Highest role that the secrets admit: `master`, `worker` or `leecher`
    role: String,
    /// The new secret, or one for each secret of `--from`
    secrets: Vec<String>,
}

pub(super) fn run(args: &SecretArgs, context: &Context) -> Result<(), Failure> {
    let role = args.role.map_or(Role::Master, RoleChoice::role);
    let sources = match &args.from {
        None if role == Role::Master => vec![Secret::new(random::bytes())],
        None => {
            return Err(Failure::new(format!(
                "a {role}'s secret must be derived from the masters' secret; pass `--from FILE`"
            )));
        }
        Some(path) => {
            context.note_stdin(std::slice::from_ref(path));
            let read = if path.as_os_str() == "-" {
                read_secrets(&mut std::io::stdin())
            } else {
                File::open(path).and_then(|mut file| read_secrets(&mut file))
            };
            read.map_err(|error| {
                Failure::new(format!("failed to read {}: {error}", path.display()))
            })?
        }
    };

    let derive = |source: &Secret| match source.derive(role) {
        Some(secret) => Ok(secret.reveal()),
        None => Err(Failure::new(format!(
            "a {role}'s secret cannot be derived from a {}'s",
            source.role
        ))),
    };
    let output = SecretOutput {
        role: role.to_string(),
        secrets: sources.iter().map(derive).collect::<Result<_, _>>()?,
    };
    context.show(&output, || output.secrets.join("\n"))
}
