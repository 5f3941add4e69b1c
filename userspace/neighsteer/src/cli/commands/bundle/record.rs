//! Collects the node's state into a bundle. Once a daemon has failed it is not queried again, since
//! every attempt could cost a full timeout.

use std::{io, net::IpAddr, path::Path};

use anyhow::bail;
use neighsteer_common::plain_file;
use neighsteer_ovn::{mirroring::statics::northd_version, model::rows::monitored::Database};
use serde_json::Value;

use super::{
    add_part::{add_part, describe_error},
    rows, switch,
};
use crate::{
    agent::{
        api::{
            agent_status::host_name,
            socket::{Command, ControlError, request},
        },
        clock::Clock,
        config::Connection,
        model::Model,
        monitor::{frame_log::LoggedEvent, kernel},
    },
    cli::{
        args::parse::Parsed,
        bundle::{
            Bundle,
            parts::{self, Host},
        },
        capture::write::Pcapng,
        client::source::without_carrier,
        commands::{config, events},
        output::node::NodeName,
    },
};

const MAX_STATE_BYTES: u64 = 8 << 20;
const MAX_RELEASE_BYTES: u64 = 256;

/// Records the agent, the databases and ovs-vswitchd. `addresses` are traced before other
/// neighbours. Unreadable parts are listed as missing; fails if neither the agent nor
/// `Open_vSwitch` answers.
pub(super) async fn record_node(
    state_dir: &Path,
    addresses: &[IpAddr],
    connection: &Connection,
    parsed: &Parsed,
) -> anyhow::Result<Bundle> {
    let mut bundle = Bundle::new(String::new(), Clock::start().now().wall_ms);
    record_agent(&mut bundle, state_dir).await;
    let status = bundle.answer::<Value>(Command::Status);
    let status_field = |field| {
        let value = status.as_ref().ok()?.get(field)?;
        value.as_str().map(str::to_owned)
    };
    let name = status_field("node").filter(|name| !name.is_empty());
    let name = name.or_else(|| NodeName::from_args(parsed).explicit);
    bundle.manifest.node = name.unwrap_or_else(host_name);

    let settings = config::settings(parsed).and_then(|settings| Ok(parts::json(&settings)?));
    add_part(
        &mut bundle,
        parts::SETTINGS,
        settings.map_err(describe_error),
    );
    match plain_file::read(&state_dir.join("state.json"), MAX_STATE_BYTES) {
        // The state file doesn't exist until the agent has changed something.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        state => add_part(&mut bundle, parts::STATE, state.map_err(describe_error)),
    }

    let model = rows::record(&mut bundle, connection).await;
    let missing = &bundle.manifest.missing;
    let ovs_error = missing.get(parts::database(Database::OpenVSwitch));
    if let Some(ovs_error) = ovs_error
        && let Some(agent_error) = missing.get(parts::STATUS)
    {
        bail!("there is nothing to record: {agent_error}; {ovs_error}");
    }
    let host = parts::json(&describe_host(connection, &model));
    add_part(&mut bundle, parts::HOST, host.map_err(describe_error));

    let northd = northd_version(model.rows());
    let kernel_release =
        plain_file::read_text(Path::new("/proc/sys/kernel/osrelease"), MAX_RELEASE_BYTES);
    let versions = [
        ("neighsteer", Some(env!("CARGO_PKG_VERSION").to_owned())),
        ("agent", status_field("version")),
        ("ovn-northd", northd.map(ToString::to_string)),
        (
            "linux",
            kernel_release.ok().map(|release| release.trim().to_owned()),
        ),
    ];
    for (program, version) in versions {
        if let Some(version) = version {
            bundle.manifest.versions.insert(program.to_owned(), version);
        }
    }

    switch::record(&mut bundle, connection, &model, addresses).await;
    Ok(rows::record_again_if_unsynced(bundle, connection, &model).await)
}

/// Adds the agent's answer to each control command to the bundle.
async fn record_agent(bundle: &mut Bundle, state_dir: &Path) {
    let mut fatal_error = None;
    for (command, name) in parts::ANSWERS {
        let answer = match fatal_error.clone() {
            Some(reason) => Err(reason),
            None => request(state_dir, command).await.map_err(|error| {
                // The error message already includes the cause.
                let reason = error.to_string();
                // An agent that rejects one command may still answer the others.
                if !matches!(error, ControlError::Refused { .. }) {
                    fatal_error = Some(reason.clone());
                }
                reason
            }),
        };
        if matches!(command, Command::Events(_)) {
            let frames = answer
                .clone()
                .and_then(|events| encode_pcapng(events).map_err(describe_error));
            add_part(bundle, parts::FRAMES, frames);
        }
        let content = answer.and_then(|answer| match answer {
            Value::String(text) => Ok(text.into_bytes()),
            answer => parts::json(&answer).map_err(describe_error),
        });
        add_part(bundle, name, content);
    }
}

fn encode_pcapng(events: Value) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = Pcapng::new(&mut bytes)?;
    for event in serde_json::from_value::<Vec<LoggedEvent>>(events)? {
        events::write_frame(&mut file, &event)?;
    }
    Ok(bytes)
}

/// Collects the host state that is in no database: addresses, link state and DPU representors.
fn describe_host(connection: &Connection, model: &Model) -> Host {
    let configured = &connection.host.representors;
    let per_bridge = configured.bridges().filter_map(|bridge| {
        let is_default_bridge = false;
        let representor = configured.for_bridge(bridge, is_default_bridge)?;
        Some(format!("{bridge}={representor}"))
    });
    // No bridge is named "", so this finds the representor that was configured without a bridge.
    let is_default_bridge = true;
    let default_representor = configured
        .for_bridge("", is_default_bridge)
        .map(ToString::to_string);
    let readings = model.dpu.iter().flat_map(|dpu| dpu.representors.readings());
    Host {
        mode: connection.host.mode,
        links: kernel::host_links(&model.topology().groups),
        without_carrier: without_carrier(),
        representors: per_bridge.chain(default_representor).collect(),
        switch_ports: readings
            .map(|(name, reading)| (name.clone(), reading.clone()))
            .collect(),
    }
}
