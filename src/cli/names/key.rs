//! `key`: the keys that sign names.

use std::{
    io::Write,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{Client, ClientError, routes};
use ipfs_kit_ipfs::names;
use ipfs_kit_server::http::rpc::key::{
    KeyRenameReply, KeyReply, KeySignReply, KeyVerifyReply, KeysReply,
};
use ipfs_kit_store::{Keys, keys::OWN_KEY};

use crate::cli::{
    Context, Failure, Need, json_help,
    output::{
        self,
        part_file::{PRIVATE, PartFile},
    },
    reach,
};

/// Manages the keys that sign IPNS names. The key `self` is the node's identity.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit key gen blog
  ipfs-kit key ls -l")]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    command: KeyCommand,
    /// The multibase of IDs, or b58mh for the form of peer IDs
    #[arg(long, global = true, default_value = "base36", value_name = "BASE")]
    ipns_base: String,
}

#[derive(Subcommand, Debug)]
enum KeyCommand {
    /// Generate a key and print its ID
    #[command(after_help = json_help::<KeyOutput>("Examples:
  ipfs-kit key gen site
  ipfs-kit key gen old-style --type rsa --size 2048"))]
    Gen {
        /// Name for the key on this node
        name: String,
        /// Key algorithm
        #[arg(short, long, default_value = "ed25519")]
        #[arg(value_parser = ["ed25519", "secp256k1", "rsa"])]
        r#type: String,
        /// Size of an RSA key in bits: 2048, 3072 or 4096
        #[arg(short, long, default_value_t = 2048, value_name = "BITS")]
        size: u16,
    },
    /// List the keys
    #[command(name = "ls", after_help = json_help::<KeysOutput>("Examples:
  ipfs-kit key ls -l"))]
    List {
        /// Also show key IDs
        #[arg(short, long)]
        long: bool,
    },
    /// Rename a key; its ID does not change
    #[command(after_help = json_help::<KeyOutput>("Examples:
  ipfs-kit key gen draft && ipfs-kit key rename draft handbook"))]
    Rename {
        /// Current name of the key
        name: String,
        /// New name for the key
        new_name: String,
        /// Overwrite an existing key with the new name; that key is lost
        #[arg(short, long)]
        force: bool,
    },
    /// Remove keys permanently; their IPNS names expire
    #[command(after_help = json_help::<KeysOutput>("Examples:
  ipfs-kit key gen trial && ipfs-kit key rm trial"))]
    Rm {
        /// Names of the keys
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Also show key IDs
        #[arg(short, long)]
        long: bool,
    },
    /// Write a private key to a file, unencrypted
    #[command(after_help = json_help::<KeyExportOutput>("Anyone who reads the file can publish \
under the key's name.

Examples:
  ipfs-kit key gen shop && ipfs-kit key export shop
  ipfs-kit key gen shop && ipfs-kit key export shop -f pem -o shop-backup.pem"))]
    Export {
        /// Name of the key
        name: String,
        /// The file, which must not exist; - is standard output [default: NAME.key or NAME.pem]
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// The format of the file
        #[arg(
            short = 'f',
            long,
            value_enum,
            default_value = "protobuf",
            value_name = "FORMAT"
        )]
        key_format: KeyFormat,
    },
    /// Import a key written by ipfs-kit, Kubo or OpenSSL
    #[command(after_help = json_help::<KeyOutput>("Examples:
  ipfs-kit key gen wiki && ipfs-kit key export wiki && ipfs-kit key import wiki-copy wiki.key"))]
    Import {
        /// Name for the key on this node
        name: String,
        /// The file, in libp2p's protobuf or PEM (PKCS #8); - is standard input
        #[arg(default_value = "-")]
        file: PathBuf,
        /// Accepted without effect: the format is detected automatically
        #[arg(short = 'f', long, value_enum, hide = true)]
        key_format: Option<KeyFormat>,
    },
    /// Sign a file, to prove that you hold a key
    #[command(after_help = json_help::<SignatureOutput>("Examples:
  ipfs-kit key sign notes.txt"))]
    Sign(Message),
    /// Check the signature of a file; the exit code is 1 if it does not match
    #[command(after_help = json_help::<VerifyOutput>("Examples:
  ipfs-kit key verify notes.txt --signature \"$(ipfs-kit key sign notes.txt)\""))]
    Verify {
        #[command(flatten)]
        message: Message,
        /// The signature, as printed by `key sign`
        #[arg(short, long)]
        signature: String,
    },
}

#[derive(Args, Debug)]
struct Message {
    /// The file, of less than 16 MiB; - is standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Name or ID of the key
    #[arg(short, long, default_value = OWN_KEY)]
    key: String,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum KeyFormat {
    #[value(alias = "libp2p-protobuf-cleartext")]
    Protobuf,
    #[value(alias = "pem-pkcs8-cleartext")]
    Pem,
}

#[derive(Serialize, JsonSchema)]
struct KeyOutput {
    /// Name of the key on this node
    name: String,
    /// ID of the key, which is also its IPNS name
    id: String,
}

#[derive(Serialize, JsonSchema)]
struct KeysOutput {
    keys: Vec<KeyOutput>,
}

#[derive(Serialize, JsonSchema)]
struct KeyExportOutput {
    /// Name of the key on this node
    name: String,
    /// File that was written
    path: String,
}

#[derive(Serialize, JsonSchema)]
struct SignatureOutput {
    /// ID of the key
    id: String,
    /// Signature in a multibase
    signature: String,
}

#[derive(Serialize, JsonSchema)]
struct VerifyOutput {
    /// ID of the key
    id: String,
    /// Whether that key has signed the file
    valid: bool,
}

pub(crate) async fn run(args: KeyArgs, context: &Context) -> Result<(), Failure> {
    let need = match args.command {
        KeyCommand::Gen { .. } | KeyCommand::Import { .. } => Need::Write,
        _ => Need::Repo,
    };
    let node = reach::node(context, need).await?;
    let result = call(args, node.client(), context).await;
    node.close().await;
    result
}

async fn call(args: KeyArgs, client: &Client, context: &Context) -> Result<(), Failure> {
    let base = ("ipns-base", args.ipns_base.as_str());

    match &args.command {
        KeyCommand::Gen { name, r#type, size } => {
            let query = [
                base,
                ("arg", name),
                ("type", r#type),
                ("size", &size.to_string()),
            ];
            let reply = client.call(routes::KEY_GEN, &query).await?;
            show_key(reply, context)
        }
        KeyCommand::List { long } => {
            let reply = client.call(routes::KEY_LIST, &[base]).await?;
            show_keys(reply, *long, context)
        }
        KeyCommand::Rename {
            name,
            new_name,
            force,
        } => {
            let query = [
                base,
                ("arg", name),
                ("arg", new_name),
                ("force", &force.to_string()),
            ];
            let reply: KeyRenameReply = client.call(routes::KEY_RENAME, &query).await?;

            let output = KeyOutput {
                name: reply.now,
                id: reply.id,
            };
            context.show(&output, || {
                format!("Key {} renamed to {}", output.id, output.name)
            })
        }
        KeyCommand::Rm { names, long } => {
            let query: Vec<_> = names
                .iter()
                .map(|name| ("arg", name.as_str()))
                .chain([base])
                .collect();
            let reply = client.call(routes::KEY_RM, &query).await?;
            show_keys(reply, *long, context)
        }
        KeyCommand::Export {
            name,
            output,
            key_format,
        } => {
            if !client.serves(&context.repo()?).await {
                return Err(Failure::new(
                    "private keys cannot be exported through the API; run this command on the \
                     repo's machine, and pass its folder with `--repo`",
                ));
            }
            export(name, output.as_deref(), *key_format, context)
        }
        KeyCommand::Import { name, file, .. } => {
            context.note_stdin(std::slice::from_ref(file));
            let reply = client
                .call_with_file(routes::KEY_IMPORT, &[base, ("arg", name)], file)
                .await?;
            show_key(reply, context)
        }
        KeyCommand::Sign(Message { file, key }) => {
            context.note_stdin(std::slice::from_ref(file));
            let reply = client
                .call_with_file(routes::KEY_SIGN, &[base, ("key", key)], file)
                .await?;
            let KeySignReply { key, signature } = reply;

            let output = SignatureOutput {
                id: key.id,
                signature,
            };
            context.show(&output, || output.signature.clone())
        }
        KeyCommand::Verify {
            message: Message { file, key },
            signature,
        } => {
            context.note_stdin(std::slice::from_ref(file));
            let query = [base, ("key", key), ("signature", signature)];
            let reply: KeyVerifyReply = client
                .call_with_file(routes::KEY_VERIFY, &query, file)
                .await?;

            let output = VerifyOutput {
                id: reply.key.id,
                valid: reply.signature_valid,
            };
            context.show(&output, || {
                format!(
                    "{}signed by {}",
                    if output.valid { "" } else { "not " },
                    output.id
                )
            })?;

            if output.valid {
                Ok(())
            } else {
                Err(Failure::Silent)
            }
        }
    }
}

fn show_key(KeyReply { name, id }: KeyReply, context: &Context) -> Result<(), Failure> {
    let output = KeyOutput { name, id };
    context.show(&output, || output.id.clone())
}

fn show_keys(reply: KeysReply, long: bool, context: &Context) -> Result<(), Failure> {
    let output = KeysOutput {
        keys: reply
            .keys
            .into_iter()
            .map(|KeyReply { name, id }| KeyOutput { name, id })
            .collect(),
    };
    let line = |key: &KeyOutput| {
        if long {
            format!("{} {}\n", key.id, key.name)
        } else {
            format!("{}\n", key.name)
        }
    };
    context.show(&output, || output.keys.iter().map(line).collect())
}

fn export(
    name: &str,
    file: Option<&Path>,
    format: KeyFormat,
    context: &Context,
) -> Result<(), Failure> {
    let key = names::export_key(&Keys::of(&context.repo()?), name)?;
    let (bytes, extension) = match format {
        KeyFormat::Protobuf => (key, "key"),
        KeyFormat::Pem => (names::to_pem(&key)?.into_bytes(), "pem"),
    };

    let path = file.map_or_else(|| format!("{name}.{extension}").into(), Path::to_owned);
    if path.as_os_str() == "-" {
        return output::write(&bytes).and_then(|()| output::flush());
    }

    let write = |part: PartFile| {
        part.file().write_all(&bytes)?;
        part.commit(false)
    };
    PartFile::new(&path, PRIVATE)
        .and_then(write)
        .map_err(|error| ClientError::file(&path, &error))?;

    let output = KeyExportOutput {
        name: name.into(),
        path: path.display().to_string(),
    };
    context.show(&output, || {
        format!("wrote the private key {name} to {}", output.path)
    })
}
