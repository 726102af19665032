//! `config`: shows, changes and checks settings.

use std::{
    io::Write,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

use ipfs_kit_config::{
    Config, ConfigError, Settings,
    keys::{self, KEYS, Key},
    launch::Launch,
    repo::api_file,
    settings::{self, Origin},
    share_with_daemon, variables, working_folder,
};
use ipfs_kit_ipfs::content::folder_of;
use ipfs_kit_store::Repo;

use super::config_kubo::{self, KuboArgs};
use crate::cli::{
    Context, Failure, json_help, missing_repo,
    output::part_file::{PRIVATE, PartFile},
    reach,
};

/// Shows, changes and checks settings.
///
/// A flag overrides the environment variable, which overrides the settings file, which overrides
/// the default. The file is the first of config.yaml and config.json in the repo, in ~/.ipfs_kit
/// (unless that is another repo) and in /etc/ipfs_kit; --config FILE names another. Without
/// --config, ./ipfs_config.yaml can add limits and timeouts. Once a daemon has run on the repo,
/// these commands use its file, variables and flags. Most changes need a restart of the daemon;
/// `config set` says so.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit config show                              every setting with its value and origin
  ipfs-kit config set swarm.connections 500
  ipfs-kit config set swarm.listen /ip4/0.0.0.0/tcp/4001,/ip4/0.0.0.0/udp/4001/quic-v1
  ipfs-kit config get swarm.connections
  ipfs-kit config check
  ipfs-kit config --json Swarm.ConnMgr.HighWater 400  as with Kubo")]
#[command(subcommand_negates_reqs = true, arg_required_else_help = true)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    command: Option<ConfigCommand>,
    #[command(flatten)]
    kubo: KuboArgs,
}

#[derive(Subcommand, Debug)]
enum ConfigCommand {
    /// Show the value of a setting
    #[command(after_help = json_help::<GetOutput>("Examples:
  ipfs-kit config get timeouts.api"))]
    Get {
        /// Name of the setting
        key: String,
    },
    /// Change one setting in the file; the rest of the file does not change
    #[command(after_help = json_help::<SetOutput>(
        "Changes the settings file in use, else config.yaml in the repo. The file is replaced \
atomically.

Examples:
  ipfs-kit config set logging.level debug
  ipfs-kit --config site.yaml config set storage.segment_size 512MiB"))]
    Set {
        /// Name of the setting
        key: String,
        /// New value; for a list, separated by commas
        value: String,
    },
    /// Show every setting with its value and origin
    #[command(after_help = json_help::<ShowOutput>("Examples:
  ipfs-kit config show
  ipfs-kit config show --verbose                    with descriptions and allowed values
  ipfs-kit config show --format json"))]
    #[command(aliases = ["ls", "list"])]
    Show {},
    /// Save the current settings to a new file
    #[command(after_help = json_help::<SaveOutput>(
        "Saves the settings from file, environment and flags, without the defaults. To use the \
new file, pass it with --config, or put it where `ipfs-kit config --help` says.

Examples:
  ipfs-kit config save site-copy.yaml
  ipfs-kit --role worker --timeout 2m config save worker.json"))]
    Save {
        /// The new file: JSON if its name ends in .json, else YAML
        file: PathBuf,
    },
    /// Show errors in the settings file and the environment, with line and column
    #[command(after_help = json_help::<CheckOutput>("The exit code is 1 when there are errors.

Examples:
  ipfs-kit config check
  ipfs-kit --config site.yaml config check"))]
    Check {},
}

#[derive(Serialize, JsonSchema)]
struct GetOutput {
    /// Name of the setting
    key: &'static str,
    /// Value of the setting; null if it is not set
    value: Value,
    /// Where the value comes from: the default, a file, an environment variable or an option
    origin: String,
}

#[derive(Serialize, JsonSchema)]
struct SetOutput {
    /// Name of the setting
    key: &'static str,
    /// New value of the setting
    value: String,
    /// File that was changed
    file: String,
}

#[derive(Serialize, JsonSchema)]
struct ShowOutput {
    /// File that was read; null when there is none
    file: Option<String>,
    settings: Vec<Setting>,
}

#[derive(Serialize, JsonSchema)]
struct Setting {
    /// Name of a setting
    key: &'static str,
    /// Value of the setting; null if it is not set
    value: Value,
    /// Where the value comes from: the default, a file, an environment variable or an option
    origin: String,
    /// Default value
    default: Value,
    /// Values that are allowed
    allowed: String,
    /// Environment variable for the setting
    variable: &'static str,
    /// Description of the setting
    about: &'static str,
    /// The value in the text form.
    #[serde(skip)]
    shown: String,
}

#[derive(Serialize, JsonSchema)]
struct SaveOutput {
    /// File that was written
    file: String,
    /// Name of a setting in the file; others have their defaults
    settings: Vec<&'static str>,
}

#[derive(Serialize, JsonSchema)]
struct CheckOutput {
    /// File that was read; null when there is none
    file: Option<String>,
    /// Whether file and environment have no errors
    ok: bool,
    /// An error, with file, line and column
    errors: Vec<String>,
}

pub(crate) async fn run(args: ConfigArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        None if reach::named_api(context).is_some() => config_kubo::run(args.kubo, context).await,
        None => config_kubo::run(args.kubo, &context.of_daemon()?).await,
        Some(ConfigCommand::Get { key }) => get(&key, &of_local_daemon(context)?),
        Some(ConfigCommand::Set { key, value }) => set(&key, &value, &of_local_daemon(context)?),
        Some(ConfigCommand::Show {}) => show(&of_local_daemon(context)?),
        Some(ConfigCommand::Save { file }) => save(&file, context),
        Some(ConfigCommand::Check {}) => check(context),
    }
}

/// The context of the repo's daemon, with a note if the user may mean another daemon.
fn of_local_daemon(context: &Context) -> Result<Context, ConfigError> {
    if context.common.config.is_none() {
        context.note_service();
        if reach::named_api(context).is_some() {
            context.note(
                "note: this command uses the settings of the local repo, and ignores `--api-url`",
            );
        }

        if context
            .repo()
            .is_ok_and(|repo| api_file(&repo).exists() && matches!(Launch::load(&repo), Ok(None)))
        {
            context.note(
                "warning: the running daemon has not recorded its settings file; if it was \
                 started with `--config` or in another folder, pass its file with `--config`",
            );
        }
    }
    context.of_daemon()
}

fn find(name: &str) -> Result<&'static Key, Failure> {
    keys::find(name).ok_or_else(|| Failure::new(settings::unknown(name)))
}

fn effective(context: &Context) -> Result<(&Settings, Config), Failure> {
    let settings = context.settings()?;
    Ok((
        settings,
        settings.config(context.repo().unwrap_or_default())?,
    ))
}

fn get(name: &str, context: &Context) -> Result<(), Failure> {
    let key = find(name)?;
    let (settings, config) = effective(context)?;
    if context.launch().is_some() {
        note_override(&settings.origin(key), context);
    }

    let origin = settings.origin(key).to_string();
    let output = GetOutput {
        key: key.name,
        value: json_of(settings.value(key, &config)),
        origin,
    };
    context.show(&output, || key.format(settings.value(key, &config)))
}

/// Prints a note if a variable or a flag overrides the value in the file.
fn note_override(origin: &Origin, context: &Context) {
    let note = match (origin, context.launch()) {
        (Origin::Variable(name), Some(launch))
            if variables::get(name)
                .is_some_and(|own| launch.variables.get(*name) != Some(&own)) =>
        {
            format!(
                "{origin} is set and overrides the file, but the daemon was not started with \
                 this value"
            )
        }
        (Origin::Variable(_), None) => format!("{origin} is set and overrides the file"),
        (Origin::Flag("--timeout"), _) if context.common.timeout.is_some() => return,
        (Origin::Flag("--role"), _) if context.common.role.is_some() => return,
        (Origin::Variable(_) | Origin::Flag(_), Some(_)) => {
            format!("the daemon was started with {origin}, which overrides the file")
        }
        _ => return,
    };
    context.note(&format!("note: {note}"));
}

fn json_of(value: ipfs_kit_config::value::Value) -> Value {
    use ipfs_kit_config::value::Value as SettingValue;
    match value {
        SettingValue::Number(n) => json!(n),
        SettingValue::Flag(on) => json!(on),
        SettingValue::List(items) => json!(items),
        SettingValue::Unset => Value::Null,
        other => json!(other.to_string()),
    }
}

fn show(context: &Context) -> Result<(), Failure> {
    let (settings, config) = effective(context)?;
    let default = Config::new(context.repo().unwrap_or_default());
    let setting = |key: &Key| Setting {
        key: key.name,
        value: json_of(settings.value(key, &config)),
        origin: settings.origin(key).to_string(),
        default: json_of(key.value(&default)),
        allowed: key.shape.allowed(),
        variable: key.variable,
        about: key.about,
        shown: key.format(settings.value(key, &config)),
    };

    let file = settings
        .file
        .as_ref()
        .map(|path| path.display().to_string());
    let output = ShowOutput {
        file,
        settings: KEYS.iter().map(setting).collect(),
    };
    context.show(&output, || output.text(context.common.verbose))?;
    for note in settings.notes().iter() {
        context.note(note);
    }
    Ok(())
}

impl ShowOutput {
    fn text(&self, verbose: bool) -> String {
        let mut out = format!("file: {}\n", self.file.as_deref().unwrap_or("none"));
        let width = self
            .settings
            .iter()
            .map(|setting| setting.key.len())
            .max()
            .unwrap_or_default();

        for Setting {
            key,
            shown,
            origin,
            about,
            allowed,
            variable,
            ..
        } in &self.settings
        {
            out.push_str(&format!("{key:width$}  {shown}  ({origin})\n"));
            if verbose {
                out.push_str(&format!("{:width$}  {about}; {allowed}; ${variable}\n", ""));
            }
        }
        out
    }
}

fn save(path: &Path, context: &Context) -> Result<(), Failure> {
    let (settings, _) = effective(context)?;
    let (text, saved) = settings.written(path)?;

    let failed = |e: std::io::Error| match e.kind() {
        std::io::ErrorKind::AlreadyExists => Failure::new(format!(
            "{0} already exists; choose another file, or change this one with \
             `ipfs-kit --config {0} config set`",
            path.display()
        )),
        _ => Failure::new(format!(
            "failed to write the settings file {}: {e}",
            path.display()
        )),
    };
    let write = |new: PartFile| {
        new.file().write_all(text.as_bytes())?;
        share_with_daemon(new.file(), folder_of(path))?;
        new.commit(false)
    };
    PartFile::new(path, PRIVATE)
        .and_then(write)
        .map_err(failed)?;

    let output = SaveOutput {
        file: path.display().to_string(),
        settings: saved,
    };
    context.show(&output, || {
        if output.settings.is_empty() {
            format!(
                "{}: empty, because every setting has its default",
                output.file
            )
        } else {
            format!("{}: {}", output.file, output.settings.join(", "))
        }
    })
}

fn check(context: &Context) -> Result<(), Failure> {
    let of_daemon = of_local_daemon(context);
    let context = of_daemon.as_ref().unwrap_or(context);

    let unknown = context
        .launch()
        .into_iter()
        .flat_map(|launch| &launch.unknown_variables);
    for name in unknown.filter(|name| variables::get(name).is_none()) {
        context.note(&format!(
            "warning: in the daemon's environment, {}",
            variables::describe_unknown(name)
        ));
    }

    let mut errors: Vec<ConfigError> = Vec::new();
    let mut file: Option<PathBuf> = None;
    match of_daemon
        .as_ref()
        .map_err(Clone::clone)
        .and_then(Context::settings)
    {
        Ok(settings) => {
            file.clone_from(&settings.file);
            for notice in &settings.without_effect {
                context.note(&format!("note: {notice}"));
            }
            errors.extend(settings.unknown.iter().cloned());
            let is_new = |mistake: &&ConfigError| !settings.unknown.contains(mistake);
            errors.extend(settings.mistakes.iter().filter(is_new).cloned());
            errors.extend(settings.config(context.repo().unwrap_or_default()).err());
        }
        Err(error) => errors.push(error),
    }
    errors.extend(variables::check().err());

    let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
    let file = file.as_ref().map(|path| path.display().to_string());
    let output = CheckOutput {
        file,
        ok: errors.is_empty(),
        errors,
    };
    context.show(&output, || match &output.file {
        _ if !output.ok => String::new(),
        Some(file) => format!("{file}: no errors found"),
        None => "no settings file; no errors found in the environment".into(),
    })?;

    if output.ok {
        Ok(())
    } else {
        Err(Failure::new(output.errors.join("\nerror: ")))
    }
}

/// Fails if the daemon would ignore the change. A file that `--config` names is changed regardless.
fn check_effect(key: &Key, value: &str, context: &Context) -> Result<(), Failure> {
    let Some(launch) = context.launch().filter(|_| context.common.config.is_none()) else {
        return Ok(());
    };
    let file = context.search().target()?.unwrap_or_default();
    if file == Path::new("/dev/null") {
        return Err(Failure::new(
            "the daemon was started with `--config /dev/null` and reads no file; pass the file \
             to change with `--config`",
        ));
    }

    // Only another user gets this file as the target, and must not copy it into the owner's repo.
    if launch.inherits(&file) {
        return Err(Failure::new(format!(
            "other repos read {0} too; run this command as the repo's owner, or pass \
             `--config {0}` to change them all",
            file.display()
        )));
    }

    match launch.variables.get(key.variable) {
        Some(overriding) if key.shape.read(overriding) != key.shape.read(value) => {
            Err(Failure::new(format!(
                "the daemon was started with ${0}, which overrides {1} in {2}; change that \
                 variable where the daemon is started, or pass `--config {2}` to change the file \
                 anyway",
                key.variable,
                key.name,
                file.display()
            )))
        }
        _ => Ok(()),
    }
}

fn set(name: &str, value: &str, context: &Context) -> Result<(), Failure> {
    let key = find(name)?;
    if let Some(url) = &context.common.api_url
        && context.common.config.is_none()
        && context.common.repo.is_none()
    {
        return Err(Failure::new(format!(
            "`config set` changes a file on this machine, not the node at {url}; run it on that \
             node, or leave out `--api-url`"
        )));
    }
    check_effect(key, value, context)?;

    // The settings file of a new repo is in its folder.
    if let (Some(file), Ok(repo)) = (context.search().target()?, context.repo())
        && file.starts_with(&repo)
        && !repo.exists()
    {
        // An invalid value must not leave a repo behind.
        settings::set(&file, "", key, value)?;
        missing_repo::note_creation(context, &repo);
        Repo::init(&repo)?;
    }

    let changed = context
        .search()
        .change(|path, text| settings::set(path, text, key, value))?;
    if let Some(note) = &changed.note {
        context.note(note);
    }

    let path = changed.path;
    let settings = Settings::read(&path, &changed.text)?;
    let config = settings.config(context.repo().unwrap_or_default());
    let value = match &config {
        Ok(config) => key.format(settings.value(key, config)),
        Err(_) => value.to_owned(),
    };

    let output = SetOutput {
        key: key.name,
        value,
        file: path.display().to_string(),
    };
    context.show(&output, || {
        format!("{}: {} = {}", output.file, output.key, output.value)
    })?;
    if let Err(error) = config {
        context.note(&format!("note: {error}"));
    }

    note_effect(key, &path, context);
    Ok(())
}

/// Prints notes if a change of `key` in the file `path` does not reach the daemon immediately.
fn note_effect(key: &Key, path: &Path, context: &Context) {
    if let Ok(settings) = context.load_settings() {
        let origin = settings.origin(key);
        note_override(&origin, context);
        if let Origin::File(file, _) = &origin
            && context.search().working_file().as_ref() == Some(file)
        {
            context.note(&format!("note: {origin} overrides this value"));
        }
    }

    let launch = context
        .repo()
        .and_then(|repo| Launch::load(&repo))
        .ok()
        .flatten();
    if let Some(launch) = launch
        && context.launch().is_none()
        && !launch.reads(path)
        && !(launch.reads_in_part(path) && working_folder::allows(key.name))
    {
        let read = launch
            .file()
            .map_or("no file".to_owned(), |file| file.display().to_string());
        context.note(&format!(
            "note: the daemon of this repo does not read this file; it reads {read}"
        ));
        return;
    }

    if key.name == "discovery.bootstrap"
        && let Ok(list) = context.repo().map(|repo| repo.join("bootstrap"))
        && list.exists()
    {
        context.note(&format!(
            "note: the list that `ipfs-kit bootstrap` has made takes the place of this setting; \
             delete {} and restart the daemon to apply it",
            list.display()
        ));
        return;
    }

    let is_reloaded =
        key.name.starts_with("tasks.") && !matches!(key.name, "tasks.parallel" | "tasks.labels");
    if !is_reloaded && context.repo().is_ok_and(|repo| api_file(&repo).exists()) {
        context.note("note: restart the running daemon to apply it");
    }
}
