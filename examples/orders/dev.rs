//! `dev`: runs all services on this machine until Ctrl-C.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use consensus_actors::{Error, Result};
use tokio::signal::unix::{SignalKind, signal};

use super::{
    Dev,
    fleet::{CHECK_INTERVAL, Fleet, answers},
    layout::{Layout, Member, Service},
    orders::CHECKOUT,
    say,
    shipping::{Database, describe_store},
};

/// The time until a crashed process is started again.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// Runs all services until this process receives a signal to end.
pub(crate) fn run(options: &Dev) -> Result<ExitCode> {
    let temporary = tempfile::Builder::new().prefix("orders-dev-").tempdir()?;
    let data = options.data.clone().unwrap_or_else(|| temporary.path().to_owned());
    let layout = Layout::new(options.base_port);
    // With `--postgres`, shipping keeps its parcels in a schema that belongs to this data
    // directory.
    let database = options.stores.postgres.clone();
    let database = database.map(|database| database.for_data(&data)).transpose()?;
    let system = actix_web::rt::System::new();
    if let Some(database) = &database {
        system.block_on(database.create())?;
    }
    say(describe_store(database.as_ref()));
    system.block_on(supervise(options, layout, database.clone(), data))?;
    // The schema belongs to the temporary data, so both are deleted.
    if let (Some(database), None) = (&database, &options.data) {
        system.block_on(database.drop_schema())?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Starts all processes, and restarts those that die, until a signal arrives. So a user can kill
/// any of them and watch the shop recover. On return, dropping the fleet ends them all.
async fn supervise(
    options: &Dev,
    layout: Layout,
    database: Option<Database>,
    data: PathBuf,
) -> Result {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut fleet = Fleet::start(layout, options.settings.clone(), database, &data)?;
    print_introduction(&fleet, &data);
    let mut restarts: Vec<(Member, Instant)> = Vec::new();
    let mut is_ready = false;
    loop {
        tokio::select! {
            biased;
            _ = interrupt.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
            _ = hangup.recv() => return Ok(()),
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        for (member, status) in fleet.ended() {
            say(format_args!("{member} died ({status}); it restarts in a second"));
            restarts.push((member, Instant::now() + RESTART_AFTER));
        }
        let now = Instant::now();
        for (member, _) in restarts.extract_if(.., |(_, due)| now >= *due) {
            fleet.start_one(member)?;
            let pid = fleet.pid(member).unwrap_or_default();
            say(format_args!("{member} is back, pid {pid}"));
        }
        if !is_ready {
            let all_answer = tokio::task::spawn_blocking(move || {
                Member::all().all(|member| answers(layout, member))
            });
            is_ready = all_answer.await.map_err(Error::application)?;
            if is_ready {
                say("all processes are ready; Ctrl-C stops them");
            }
        }
    }
}

/// Prints the addresses of all processes, and commands to try.
fn print_introduction(fleet: &Fleet, data: &Path) {
    let layout = fleet.layout();
    say(format_args!("{:<12}{:<24}{:<24}PID", "PROCESS", "CUSTOMERS", "OPERATORS"));
    for member in Member::all() {
        let name = member.to_string();
        let pid = fleet.pid(member).unwrap_or_default();
        let http = format!("http://{}", layout.http(member));
        let admin = format!("http://{}", layout.admin(member));
        say(format_args!("{name:<12}{http:<24}{admin:<24}{pid}"));
    }
    let first = Member { service: Service::Orders, node: 1 };
    let shop = layout.http(first);
    let admin = layout.admin(first);
    say(format_args!(
        "data and logs in {}\n\n\
         try:  curl {shop}/orders/17 -d '{{\"customer\":\"ada\",\"sku\":\"tea\",\"quantity\":2,\"cents\":1200}}'\n\
         \x20     curl {shop}/orders/17\n\
         \x20     curl {shop}/books            (every service has books)\n\
         \x20     kill -9 PID      (the process restarts, and its orders are completed or undone)\n\
         \x20     consensus saga list {CHECKOUT} --addr {admin}\n\
         \x20     consensus saga show {CHECKOUT} ID --addr {admin}\n\
         \x20     (cargo run --release -p consensus-actors --bin consensus -- saga list ..)\n",
        data.display(),
    ));
}
