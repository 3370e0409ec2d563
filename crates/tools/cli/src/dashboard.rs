//! `swimlet dashboard`: serves the status page to a browser on this machine.
//!
//! A browser has neither an aggregator token nor the kubeconfig's credentials, so this command acts
//! as its proxy (docs/adr/0026).
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | [`server`] | Serves the page's files and data, and checks the URL secret |
//! | [`upstream`] | Queries the leading aggregator, and follows a failover |
//! | [`browser`] | Opens the page in a browser |

mod browser;
mod server;
mod upstream;

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Context;
use clap::{Arg, ArgMatches, Command, value_parser};
use serde_json::json;
use tokio::net::TcpListener;

use super::cluster::Cluster;
use crate::config::Output;
use browser::RedirectFile;
use server::UrlSecret;
use swimlet_process::{
    SettingsFor, Shutdown, print_text, say, serve_http, setting_arguments, switch_flag,
};
use upstream::Upstream;

/// The command's own arguments.
pub(crate) struct Options {
    /// 0 picks a free port.
    port: u16,
    open: bool,
}

pub(super) fn command() -> Command {
    Command::new("dashboard")
        .about("Open a live status page with all nodes by zone and verdict, and current incidents")
        .after_help(
            "The page is served only on this machine's loopback interface, until the command \
             exits. Its URL contains a secret: any local user who has the URL can view the page \
             with your permissions. To open it from another machine, use --port PORT and ssh -L \
             PORT:127.0.0.1:PORT.",
        )
        .arg(
            Arg::new("port")
                .long("port")
                .value_name("PORT")
                .value_parser(value_parser!(u16))
                .default_value("0")
                .help("TCP port for the page on 127.0.0.1; 0 picks a free port"),
        )
        .arg(switch_flag(
            "no-open",
            "Print the URL without opening a browser",
        ))
        .args(setting_arguments(SettingsFor::Client))
}

impl Options {
    pub(crate) fn parse(flags: &ArgMatches) -> Self {
        Self {
            port: flags.get_one("port").copied().unwrap_or_default(),
            open: !flags.get_flag("no-open"),
        }
    }
}

/// Serves the page until the process receives a signal.
pub(super) async fn run(cluster: Cluster, options: Options, output: Output) -> anyhow::Result<()> {
    let mut shutdown = Shutdown::listen()?;
    let address = (Ipv4Addr::LOCALHOST, options.port);
    let listener = TcpListener::bind(address).await;
    let port = options.port;
    let listener = listener.with_context(|| {
        format!("cannot listen on 127.0.0.1:{port}; choose another port with --port")
    })?;
    let secret = UrlSecret::new().context("cannot get random bytes for the URL secret")?;
    let url = format!("http://{}/{secret}/", listener.local_addr()?);
    print_url(&url, output);
    let _redirect_file = options.open.then(|| {
        RedirectFile::open(&url).inspect_err(|why| say(&format!("Cannot open a browser: {why}.\n")))
    });
    let upstream = Arc::new(Upstream::new(cluster));
    let stop = async {
        shutdown.signalled().await;
    };
    tokio::select! {
        never = serve_http(listener, server::router(upstream.clone(), secret)) => match never {},
        () = upstream.follow() => Ok(()),
        () = stop => Ok(()),
    }
}

fn print_url(url: &str, output: Output) {
    print_text(&match output {
        Output::Json => format!("{}\n", json!({ "url": url })),
        Output::Text => format!(
            "Serving the status page until you press Ctrl-C:\n\n  {url}\n\nAny local user who has \
             this URL can view the page with your permissions.\n"
        ),
    });
}
