//! `plugin`: lists, starts, stops and calls the daemon's plugins.

use clap::{Args, Subcommand};
use serde_json::Value;

use ipfs_kit_client::routes;
use ipfs_kit_node::plugins::{PluginCall, PluginStatus};
use ipfs_kit_server::http::rest::plugins::{PluginList, PluginName, PluginResult};

use crate::cli::{Context, Failure, Need, json_help, output::printable::printable, reach};

#[derive(Args, Debug)]
#[command(
    after_help = "Plugins are programs that the settings file lists under `plugins`.

Examples:
  ipfs-kit plugin ls"
)]
pub(crate) struct PluginArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// List the plugins, with their states and methods
    #[command(name = "ls", after_help = json_help::<PluginList>("Examples:
  ipfs-kit plugin ls"))]
    List,
    /// Start a plugin, overriding the settings until the daemon restarts
    #[command(after_help = json_help::<PluginStatus>("Examples:
  ipfs-kit plugin enable Greeter"))]
    Enable {
        /// Name of the plugin
        name: String,
    },
    /// Stop a plugin, overriding the settings until the daemon restarts
    #[command(after_help = json_help::<PluginStatus>("Examples:
  ipfs-kit plugin disable Greeter"))]
    Disable {
        /// Name of the plugin
        name: String,
    },
    /// Call a method of a plugin and print its result
    #[command(after_help = json_help::<PluginResult>("Examples:
  ipfs-kit plugin call Greeter.greet world --arg times=2"))]
    Call {
        /// The plugin and its method
        #[arg(value_name = "PLUGIN.METHOD", value_parser = method)]
        method: (String, String),
        /// Positional arguments; parsed as JSON if possible, else passed as strings
        #[arg(value_name = "VALUE", allow_negative_numbers = true)]
        values: Vec<String>,
        /// A named argument; may be repeated
        #[arg(long, value_name = "NAME=VALUE", value_parser = named)]
        arg: Vec<(String, Value)>,
    },
}

fn method(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('.')
        .map(|(name, method)| (name.into(), method.into()))
        .ok_or("expected PLUGIN.METHOD")
}

fn named(text: &str) -> Result<(String, Value), &'static str> {
    text.split_once('=')
        .map(|(name, text)| (name.into(), value(text)))
        .ok_or("expected NAME=VALUE")
}

fn value(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|_| text.into())
}

pub(crate) async fn run(args: PluginArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    // Each plugin has a time limit of its own.
    let untimed_client = node.client().clone().with_timeout(context.timeout_or(None));

    let (route, name) = match args.command {
        Command::Enable { name } => (routes::PLUGINS_ENABLE, name),
        Command::Disable { name } => (routes::PLUGINS_DISABLE, name),
        Command::List => {
            let list: PluginList = node.client().call(routes::PLUGINS, &[]).await?;
            return context.show(&list, || {
                Vec::from_iter(list.plugins.iter().map(line)).join("\n")
            });
        }
        Command::Call {
            method: (name, method),
            values,
            arg,
        } => {
            let args = values.iter().map(|text| value(text)).collect();
            let call = PluginCall {
                name,
                method,
                args,
                kwargs: arg.into_iter().collect(),
            };
            let reply: PluginResult = untimed_client.post(routes::PLUGINS_CALL, &call).await?;
            return context.show(&reply, || format!("{:#}", reply.result));
        }
    };

    let status: PluginStatus = untimed_client.post(route, &PluginName { name }).await?;
    context.show(&status, || line(&status))
}

fn line(plugin: &PluginStatus) -> String {
    let state = format!("{:?}", plugin.state).to_lowercase();
    let failure = plugin
        .error
        .as_ref()
        .map(|error| format!("  (failure {}: {error})", plugin.failures));
    printable(
        format!(
            "{}  {state}  {}{}",
            plugin.name,
            plugin.methods.join(", "),
            failure.unwrap_or_default()
        )
        .trim_end(),
    )
}
