//! `ui`: opens the daemon's dashboard in a browser.

use std::{
    ffi::OsString,
    io::IsTerminal,
    net::IpAddr,
    process::{Command, Stdio},
};

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::routes;
use ipfs_kit_config::{
    address::{self, ApiTarget},
    repo,
};

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Prints the address of the daemon's dashboard. In a terminal it also opens it, with $BROWSER or
/// the desktop's browser.
#[derive(Args, Debug)]
#[command(after_help = json_help::<UiOutput>("Examples:
  ipfs-kit ui"))]
pub(crate) struct UiArgs {}

#[derive(Serialize, JsonSchema)]
struct UiOutput {
    /// Address of the dashboard
    url: String,
}

pub(crate) async fn run(context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    // This route needs no token; the dashboard asks for one itself.
    node.client().call(routes::HEALTH, &[]).await?;

    let api = match reach::named_api(context) {
        Some(api) => api,
        None => std::fs::read_to_string(repo::api_file(&context.repo()?)).map_err(|error| {
            Failure::new(format!("failed to read the daemon's address: {error}"))
        })?,
    };
    let output = UiOutput {
        url: dashboard_url(&api)?,
    };
    context.show(&output, || output.url.clone())?;

    if std::io::stdout().is_terminal() && !open(&output.url) {
        context.note(
            "no browser was found; open the address manually, or forward the port with `ssh -L` \
             to open it on another machine",
        );
    }
    Ok(())
}

/// The address of the dashboard of the API at `api`.
pub(super) fn dashboard_url(api: &str) -> Result<String, Failure> {
    let ApiTarget::Tcp { host, port, tls } = address::api_target(api)? else {
        return Err(Failure::new(
            "a browser cannot use a Unix socket; pass a TCP address with `--api-url`, or use `--repo`",
        ));
    };

    let host = match host.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => "localhost".to_owned(),
        Ok(IpAddr::V6(ip)) => format!("[{ip}]"),
        _ => host,
    };
    Ok(format!(
        "{}://{host}:{port}/ui/",
        if tls { "https" } else { "http" }
    ))
}

/// Starts a browser, which outlives this command.
fn open(url: &str) -> bool {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let desktop_opener = if cfg!(target_os = "macos") {
        Some("open")
    } else {
        variable("DISPLAY")
            .or_else(|| variable("WAYLAND_DISPLAY"))
            .map(|_| "xdg-open")
    };

    variable("BROWSER")
        .into_iter()
        .chain(desktop_opener.map(OsString::from))
        .any(|program| {
            Command::new(program)
                .arg(url)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .is_ok()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tcp_address_of_an_api_has_a_url() {
        for (api, url) in [
            (
                "/ip4/0.0.0.0/tcp/5001/tls/http",
                Some("https://localhost:5001/ui/"),
            ),
            ("/ip6/::1/tcp/5001", Some("http://[::1]:5001/ui/")),
            ("https://node.example", Some("https://node.example:443/ui/")),
            ("unix:/run/api.sock", None),
        ] {
            assert_eq!(dashboard_url(api).ok().as_deref(), url);
        }
    }
}
