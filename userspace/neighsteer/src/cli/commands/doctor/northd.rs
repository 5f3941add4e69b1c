//! Checks that ovn-northd is working, as part of `doctor`. Without it, northbound changes never
//! reach the routers.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use neighsteer_openflow::unixctl::{UnixCtl, UnixCtlError};
use neighsteer_ovn::model::rows::StringMap;
use tokio::time::sleep;

use super::report::Report;
use crate::{
    agent::{
        config::Connection, errors::format_error_chain, model::Model,
        monitor::daemons::ovn_directories,
    },
    cli::client::live,
};

const DAEMON: &str = "ovn-northd";
/// How many times to probe northd before reporting a failure. Its `--monitor` process restarts it
/// within a second, and northbound changes take a moment to reach the southbound database.
const MAX_ATTEMPTS: usize = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The key in `NB_Global.options` that ovnkube sets to the current time every 30 s.
const HEARTBEAT_KEY: &str = "e2e_timestamp";
/// How recent `SB_Global.options:e2e_timestamp` must be, in seconds, to prove that northd is
/// working.
const MAX_HEARTBEAT_AGE_SECS: u64 = 120;

/// The health of ovn-northd, with a description of the evidence.
#[derive(Debug, PartialEq, Eq)]
enum NorthdHealth {
    Healthy(String),
    Unhealthy(String),
    Unknown,
}

pub(super) async fn check(report: &mut Report, connection: &Connection, model: &Model) {
    let directories = ovn_directories(connection);
    let mut health = probe(&directories, connection, model).await;
    for _ in 1..MAX_ATTEMPTS {
        if !matches!(health, NorthdHealth::Unhealthy(_)) {
            break;
        }
        sleep(RETRY_INTERVAL).await;
        health = probe(&directories, connection, model).await;
    }
    match health {
        NorthdHealth::Healthy(how) => report.ok(DAEMON, how),
        NorthdHealth::Unhealthy(why) => report.error(
            DAEMON,
            format!("{why}: static bindings and new networks do not reach the routers"),
            "see its log, then restart or resume it",
        ),
        NorthdHealth::Unknown => {
            let names = directories
                .iter()
                .map(|directory| directory.display().to_string());
            let problem = format!(
                "its state is not known: it has no pid file in {}, and there is no recent \
                 northbound change to check it against",
                names.collect::<Vec<_>>().join(" or ")
            );
            let advice = "run `ovn-appctl -t ovn-northd status` in its container or on its host";
            report.warn(DAEMON, problem, advice);
        }
    }
}

async fn probe(
    directories: &BTreeSet<PathBuf>,
    connection: &Connection,
    model: &Model,
) -> NorthdHealth {
    let mut sockets = directories
        .iter()
        .map(|path| UnixCtl::for_daemon(path, DAEMON));
    if let Some(control) = sockets.find_map(Result::ok) {
        return from_status(control.call("status", &[]).await);
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    match live::zone_options(connection, model).await {
        Ok(options) => from_options(
            &options.northbound,
            &options.southbound,
            now.unwrap_or_default().as_secs(),
        ),
        Err(_) => NorthdHealth::Unknown,
    }
}

/// Interprets the reply to `ovn-appctl status`. northd is healthy unless it is paused or the call
/// failed.
fn from_status(status: Result<String, UnixCtlError>) -> NorthdHealth {
    match status {
        Ok(status) if status.contains("paused") => {
            NorthdHealth::Unhealthy("it is paused".to_owned())
        }
        Ok(status) => NorthdHealth::Healthy(format!("answers: {}", status.trim())),
        // The default message for this error mentions ovs-vswitchd, which would be misleading here.
        Err(UnixCtlError::SocketMissing { socket }) => {
            NorthdHealth::Unhealthy(format!("no control socket at {}", socket.display()))
        }
        Err(error) => NorthdHealth::Unhealthy(format_error_chain(&error)),
    }
}

/// Infers northd's health from whether it has copied the northbound options to the
/// southbound database.
///
/// Any missing value is a failure. Otherwise, northd is healthy if `e2e_timestamp` is at most 120 s
/// older than `now` (Unix seconds), and its state is unknown if not.
fn from_options(northbound: &StringMap, southbound: &StringMap, now: u64) -> NorthdHealth {
    if let Some((key, _)) = northbound
        .iter()
        .find(|(key, value)| southbound.get(*key) != Some(value))
    {
        return NorthdHealth::Unhealthy(format!(
            "it has not copied NB_Global.options:{key} to the southbound database"
        ));
    }
    let heartbeat = southbound
        .get(HEARTBEAT_KEY)
        .and_then(|time| time.parse::<u64>().ok());
    match heartbeat.map(|time| now.saturating_sub(time)) {
        Some(age) if age <= MAX_HEARTBEAT_AGE_SECS => {
            NorthdHealth::Healthy(format!("copied what ovnkube wrote {age} s ago"))
        }
        _ => NorthdHealth::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(time: &str) -> StringMap {
        [
            ("name".into(), "node".into()),
            (HEARTBEAT_KEY.into(), time.into()),
        ]
        .into()
    }

    #[test]
    fn missing_socket_error_does_not_mention_vswitchd() {
        let socket = "northd.ctl".into();
        let northd = from_status(Err(UnixCtlError::SocketMissing { socket }));
        assert!(
            matches!(northd, NorthdHealth::Unhealthy(text) if text == "no control socket at northd.ctl")
        );
    }

    #[test]
    fn health_is_inferred_from_copied_options() {
        let health = |northbound, southbound| {
            from_options(&options(northbound), &options(southbound), 1_000)
        };
        assert!(matches!(health("990", "990"), NorthdHealth::Healthy(_)));
        assert!(matches!(health("990", "960"), NorthdHealth::Unhealthy(_)));
        // ovnkube is down too, so northd had nothing to copy.
        assert_eq!(health("500", "500"), NorthdHealth::Unknown);
        assert_eq!(
            from_options(&StringMap::new(), &options("990"), 5_000),
            NorthdHealth::Unknown
        );
    }

    #[test]
    fn standby_is_healthy_but_paused_is_not() {
        let from_reply = |status: &str| from_status(Ok(format!("Status: {status}\n")));
        assert_eq!(
            from_reply("active"),
            NorthdHealth::Healthy("answers: Status: active".to_owned())
        );
        assert!(matches!(from_reply("standby"), NorthdHealth::Healthy(_)));
        assert!(matches!(from_reply("paused"), NorthdHealth::Unhealthy(_)));
    }
}
