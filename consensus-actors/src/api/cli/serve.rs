//! `serve`, and the application without a command: one node in this process.

use std::{
    io::{IsTerminal, Read},
    path::PathBuf,
    process::ExitCode,
    sync::OnceLock,
};

use tracing_subscriber::EnvFilter;

use super::{Application, flags::Configured, options::Serve, say, target::DEFAULT_ADDRESS};
use crate::{
    base::error::{Code, Error, Result},
    config::{
        self, Address, Layers, Settings, Sources,
        table::{CLUSTER, DATA, HTTP, ID, LOG},
    },
    node::{
        Node,
        lifecycle::{launch, parent, signals},
    },
    surroundings::Surroundings,
};

/// The user's `main`. It is boxed, so that a program compiles neither the runtime nor the verbs.
pub(super) type Program<'a> =
    Box<dyn FnOnce(Node) -> std::pin::Pin<Box<dyn Future<Output = Result> + 'a>> + 'a>;

/// Runs a single node that needs no configuration.
pub(super) fn run_single(
    application: Application,
    configured: Configured,
    run: Program<'_>,
) -> Result<ExitCode> {
    let started = signals::watch_from_start()?;
    let name = application.name;
    let sources = Sources { file: configured.config, flags: Vec::new() };
    let mut layers = sources.read().map_err(config::first_error)?;
    if !layers.peers().is_empty() {
        let message = format!(
            "`{name}` without a command runs a single node, but the configuration names peers; \
             start one of them with `{name} serve --id ID`"
        );
        return Err(Error::new(Code::Config, message));
    }
    layers.set_default(&ID, 1);
    layers.set_default(&HTTP, Address(DEFAULT_ADDRESS.to_owned()));
    layers.set_default(&DATA, PathBuf::from("data").join(name));
    layers.set_default(&CLUSTER, name.to_owned());
    let settings = Settings::new(layers)?;
    let http = settings.http.expect("it has a default");
    let scheme = if settings.serves_https() { "https" } else { "http" };
    say(format_args!(
        "{name}: a single node, HTTP at {scheme}://{http}, data in {}\ntry:  {name} status\n      \
         {name} dev     (a cluster of three)",
        settings.data.display()
    ));
    run_node(settings, &started, false, run)
}

/// Runs one node of a cluster.
pub(super) fn serve(options: Serve, run: Program<'_>) -> Result<ExitCode> {
    if options.dev_defaults && options.end_with_stdin {
        parent::set_listening();
    }
    let started = signals::watch_from_start()?;
    let mut layers = options.settings.0.read().map_err(config::first_error)?;
    if options.dev_defaults {
        layers.set_dev_defaults();
    }
    run_node(complete(layers)?, &started, options.end_with_stdin, run)
}

/// Returns the settings of a node, or an error if a required setting is missing.
pub(super) fn complete(layers: Layers) -> Result<Settings> {
    let missing = layers.missing();
    if !missing.is_empty() {
        return Err(config::missing_error(&missing, layers.id()));
    }
    Settings::new(layers)
}

fn run_node(
    settings: Settings,
    started: &OnceLock<Node>,
    ends_with_stdin: bool,
    run: Program<'_>,
) -> Result<ExitCode> {
    trace(&settings.get(&LOG));
    crate::telemetry::trace::with_exporter(&settings.cluster.clone(), || {
        let surroundings = Surroundings::of_this_machine();
        crate::api::http::wait_for_data(&settings, &surroundings)?;
        let node = launch::launch(settings, surroundings, crate::api::http::serve)?;
        started.set(node.clone()).ok();
        if ends_with_stdin {
            end_with_stdin(node.clone());
        }
        let done = actix_rt::System::new().block_on(async {
            let done = run(node.clone()).await;
            // Without its last snapshots, the node would look crashed to the next build.
            signals::shut_down_or_exit(&node).await;
            done
        });
        let done = if signals::is_ending() { Ok(()) } else { done };
        done.map(|()| ExitCode::SUCCESS)
    })
}

/// Prints log events that pass the filter to standard error.
fn trace(filter: &str) {
    let set = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(filter))
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        // A closed or full standard error must not end the process.
        .log_internal_errors(false)
        .try_init();
    // If `main` has set its own subscriber, that one is kept.
    set.ok();
}

/// Shuts this process down when its parent has ended. The parent holds the other end of the
/// standard input, which therefore closes however the parent ends.
fn end_with_stdin(node: Node) {
    std::thread::spawn(move || {
        let mut rest = Vec::new();
        std::io::stdin().read_to_end(&mut rest).ok();
        actix_rt::System::new().block_on(signals::shut_down_or_exit(&node));
        std::process::exit(0);
    });
}
