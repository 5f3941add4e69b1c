//! `doctor`'s check of ovn-northd, without which no northbound row reaches a router.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::sleep;

use super::report::Report;
use crate::{
    agent::{Connection, chain, model::Model, monitor::daemons::ovn_directories},
    cli::client::live,
    openflow::unixctl::{UnixCtl, UnixCtlError},
    rows::StringMap,
};

const DAEMON: &str = "ovn-northd";
/// How many times northd is probed before it counts as failed. Its `--monitor` process restarts it within a second, and
/// a northbound change takes a moment to reach the southbound database.
const TRIES: usize = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The key in `NB_Global.options` that ovnkube sets to the current time every 30 s.
const HEARTBEAT: &str = "e2e_timestamp";
/// The maximum age, in seconds, of `SB_Global.options:e2e_timestamp` that still shows that northd works.
const MAX_HEARTBEAT_AGE: u64 = 120;

/// Whether ovn-northd works, with the evidence as text.
#[derive(Debug, PartialEq, Eq)]
enum Northd {
    Works(String),
    Fails(String),
    Unknown,
}

pub(super) async fn check(report: &mut Report, connection: &Connection, model: &Model) {
    let directories = ovn_directories(connection);
    let mut found = probe(&directories, connection, model).await;
    for _ in 1..TRIES {
        if !matches!(found, Northd::Fails(_)) {
            break;
        }
        sleep(RETRY_INTERVAL).await;
        found = probe(&directories, connection, model).await;
    }
    match found {
        Northd::Works(how) => report.ok(DAEMON, how),
        Northd::Fails(why) => report.error(
            DAEMON,
            format!("{why}: static bindings and new networks do not reach the routers"),
            "see its log, then restart or resume it",
        ),
        Northd::Unknown => {
            let names = directories
                .iter()
                .map(|directory| directory.display().to_string());
            let found = format!(
                "its state is not known: it has no pid file in {}, and no change shows whether it copies \
                 the northbound options",
                names.collect::<Vec<_>>().join(" or ")
            );
            let advice = "run `ovn-appctl -t ovn-northd status` in its container or on its host";
            report.warn(DAEMON, found, advice);
        }
    }
}

async fn probe(directories: &BTreeSet<PathBuf>, connection: &Connection, model: &Model) -> Northd {
    let mut sockets = directories
        .iter()
        .map(|path| UnixCtl::of_daemon(path, DAEMON));
    if let Some(control) = sockets.find_map(Result::ok) {
        return from_status(control.call("status", &[]).await);
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    match live::zone_options(connection, model).await {
        Ok([wanted, copied]) => from_options(&wanted, &copied, now.unwrap_or_default().as_secs()),
        Err(_) => Northd::Unknown,
    }
}

/// Judges northd by `ovn-appctl status`: it fails if it is paused or the call failed. Any other reply means it works.
fn from_status(status: Result<String, UnixCtlError>) -> Northd {
    match status {
        Ok(status) if status.contains("paused") => Northd::Fails("it is paused".to_owned()),
        Ok(status) => Northd::Works(format!("answers: {}", status.trim())),
        // The text of this error names ovs-vswitchd.
        Err(UnixCtlError::SocketMissing { socket }) => {
            Northd::Fails(format!("no control socket at {}", socket.display()))
        }
        Err(error) => Northd::Fails(chain(&error)),
    }
}

/// `Fails` if `copied` (southbound options) lacks a value of `wanted` (northbound). Else `Works` if `e2e_timestamp` is
/// at most 120 s before `now` (Unix seconds), else `Unknown`.
fn from_options(wanted: &StringMap, copied: &StringMap, now: u64) -> Northd {
    if let Some((key, _)) = wanted
        .iter()
        .find(|(key, value)| copied.get(*key) != Some(value))
    {
        return Northd::Fails(format!(
            "it has not copied NB_Global.options:{key} to the southbound database"
        ));
    }
    let heartbeat = copied
        .get(HEARTBEAT)
        .and_then(|time| time.parse::<u64>().ok());
    match heartbeat.map(|time| now.saturating_sub(time)) {
        Some(age) if age <= MAX_HEARTBEAT_AGE => {
            Northd::Works(format!("copied what ovnkube wrote {age} s ago"))
        }
        _ => Northd::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(time: &str) -> StringMap {
        [
            ("name".into(), "node".into()),
            (HEARTBEAT.into(), time.into()),
        ]
        .into()
    }

    #[test]
    fn a_missing_socket_does_not_blame_ovs_vswitchd() {
        let socket = "northd.ctl".into();
        let northd = from_status(Err(UnixCtlError::SocketMissing { socket }));
        assert!(matches!(northd, Northd::Fails(text) if text == "no control socket at northd.ctl"));
    }

    #[test]
    fn without_its_socket_northd_is_judged_by_what_it_copied() {
        let copied = |wanted, copied| from_options(&options(wanted), &options(copied), 1_000);
        assert!(matches!(copied("990", "990"), Northd::Works(_)));
        assert!(matches!(copied("990", "960"), Northd::Fails(_)));
        // ovnkube is down too, so northd had nothing to copy.
        assert_eq!(copied("500", "500"), Northd::Unknown);
        assert_eq!(
            from_options(&StringMap::new(), &options("990"), 5_000),
            Northd::Unknown
        );
    }

    #[test]
    fn a_paused_northd_does_not_work_and_a_standby_does() {
        let from_reply = |status: &str| from_status(Ok(format!("Status: {status}\n")));
        assert_eq!(
            from_reply("active"),
            Northd::Works("answers: Status: active".to_owned())
        );
        assert!(matches!(from_reply("standby"), Northd::Works(_)));
        assert!(matches!(from_reply("paused"), Northd::Fails(_)));
    }
}
