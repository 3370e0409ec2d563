//! `swimlet dashboard`: the status page, served to this machine's browser.
//!
//! A browser cannot send an aggregator's token, nor a kubeconfig's credential, so this command
//! stands between them (docs/adr/0026).
//!
//! | module | does |
//! | --- | --- |
//! | [`door`] | whom the page is served to, and what it is made of |
//! | [`way`] | the way to the aggregator that leads, and to the next one |
//! | [`browser`] | opens the page where there is a browser |

mod browser;
mod door;
mod way;

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Context;
use clap::{Arg, ArgMatches, Command, value_parser};
use serde_json::json;
use tokio::net::TcpListener;

use super::cluster::Cluster;
use crate::config::Output;
use browser::Shortcut;
use door::Key;
use swimlet_process::settings::{For, arguments};
use swimlet_process::supervisor::Shutdown;
use swimlet_process::terminal::{out, say, switch};
use way::Way;

/// How the page is served.
pub(crate) struct Options {
    /// 0 for any free one.
    port: u16,
    open: bool,
}

/// The flags.
pub(super) fn command() -> Command {
    Command::new("dashboard")
        .about("Open a live status page with all nodes by zone and verdict, and recent decisions")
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
        .arg(switch("no-open", "Print the URL without opening a browser"))
        .args(arguments(For::Client))
}

impl Options {
    /// Takes what was given.
    pub(crate) fn parse(flags: &ArgMatches) -> Self {
        Self {
            port: flags.get_one("port").copied().unwrap_or_default(),
            open: !flags.get_flag("no-open"),
        }
    }
}

/// Serves the page until a signal.
pub(super) async fn run(cluster: Cluster, options: Options, output: Output) -> anyhow::Result<()> {
    let mut shutdown = Shutdown::listen()?;
    let wanted = (Ipv4Addr::LOCALHOST, options.port);
    let listener = TcpListener::bind(wanted).await;
    let port = options.port;
    let listener = listener.with_context(|| {
        format!("cannot listen on 127.0.0.1:{port}; choose another port with --port")
    })?;
    let key = Key::new().context("cannot get random bytes for the URL secret")?;
    let url = format!("http://{}/{key}/", listener.local_addr()?);
    tell(&url, output);
    let _shortcut = options.open.then(|| {
        Shortcut::open(&url).inspect_err(|why| say(&format!("Cannot open a browser: {why}.\n")))
    });
    let way = Arc::new(Way::new(cluster));
    let stop = async {
        shutdown.signalled().await;
    };
    tokio::select! {
        served = swimlet_telemetry::admin::serve(listener, door::router(way.clone(), key), std::future::pending()) => {
            served.context("the status page server stopped")
        }
        () = way.follow() => Ok(()),
        () = stop => Ok(()),
    }
}

fn tell(url: &str, output: Output) {
    out(&match output {
        Output::Json => format!("{}\n", json!({ "url": url })),
        Output::Text => format!(
            "Serving the status page until you press Ctrl-C:\n\n  {url}\n\nAny local user who has \
             this URL can view the page with your permissions.\n"
        ),
    });
}
