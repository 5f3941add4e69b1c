//! Implements `neighsteer bundle`, which saves the node's state to a single archive for offline
//! analysis with `--from`.

mod add_part;
mod record;
mod rows;
mod switch;

use std::{
    fs::{self, OpenOptions},
    io::{self, IsTerminal as _, Write as _},
    net::IpAddr,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, ensure};
use neighsteer_contract::words::count;

use crate::cli::{
    args::{
        connection::{ConnectionArgs, StateArgs},
        parse::Parsed,
        values::list_item,
    },
    output::{Finding, log, print::Output},
};

/// The flags of `neighsteer bundle`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Unreadable parts produce a warning and are listed in the archive's manifest.json. The exit \
code is 2 if neither the agent nor a database answers.

Examples:
  neighsteer bundle
  neighsteer bundle case.tar.gz --address 172.18.0.9
  kubectl -n ovn-kubernetes exec POD -- neighsteer bundle - > case.tar.gz
  neighsteer audit --from case.tar.gz")]
pub(crate) struct BundleArgs {
    /// The new file; `-` is standard output [default: neighsteer-NODE-TIME.tar.gz]
    file: Option<PathBuf>,
    /// Trace the frames to and from this address first, for `why --from`. Repeatable
    #[arg(long, value_name = "IP", value_delimiter = ',', value_parser = list_item::<IpAddr>)]
    address: Vec<IpAddr>,
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Writes the bundle and warns about any missing parts.
pub(crate) async fn run(
    args: &BundleArgs,
    parsed: &Parsed,
    output: &mut Output<'_>,
) -> anyhow::Result<Finding> {
    let connection = args.connection.parse(crate::cli::databases::TIMEOUT)?;
    let is_piped = args.file.as_deref() == Some(Path::new("-"));
    let writes_to_terminal = is_piped && io::stdout().is_terminal();
    ensure!(
        !writes_to_terminal,
        "standard output is a terminal: redirect it to a file, and run `kubectl exec` without --tty"
    );
    let bundle =
        record::record_node(&args.state.state_dir, &args.address, &connection, parsed).await?;
    let manifest = &bundle.manifest;
    let archive = bundle.pack()?;

    let mut parts_by_reason = std::collections::BTreeMap::<&str, Vec<&str>>::new();
    for (part, reason) in &manifest.missing {
        parts_by_reason.entry(reason).or_default().push(part);
    }
    for (reason, parts) in parts_by_reason {
        let warning = format!("the bundle lacks {}: {reason}", parts.join(", "));
        log::warn(output.format, &warning);
    }
    for (table, ports) in [
        ("MAC_Binding", &manifest.bindings_left_out),
        ("Static_MAC_Binding", &manifest.static_bindings_left_out),
    ] {
        if !ports.is_empty() {
            let routers = count(ports.len(), "router");
            let warning = format!("the bundle has no room for the {table} rows of {routers}");
            log::warn(output.format, &warning);
        }
    }

    if is_piped {
        // Bypass `output`, which would escape the binary data for display on a terminal.
        let mut stdout = io::stdout().lock();
        stdout
            .write_all(&archive)
            .and_then(|()| stdout.flush())
            .context("cannot write the bundle to standard output")?;
        return Ok(Finding::Clean);
    }

    let default_path = || format!("{}.tar.gz", bundle.directory_name()).into();
    let path = args.file.clone().unwrap_or_else(default_path);
    write_new(&path, &archive)?;
    let report = serde_json::json!({
        "node": manifest.node,
        "file": path.to_string_lossy(),
        "bytes": archive.len(),
        "missing": manifest.missing,
    });
    output.report(&report, |output| {
        let kib = archive.len().div_ceil(1024);
        writeln!(output, "wrote {} ({kib} KiB)", path.display())
    })?;
    Ok(Finding::Clean)
}

/// Writes the bundle to a new file, failing if it already exists. The file is only readable by its
/// owner because it lists tenant networks, pods and addresses.
fn write_new(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let write_error = |error: io::Error| {
        let path = path.display();
        anyhow!("cannot write {path}: {error}; name a new file, or `-` for standard output")
    };
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(write_error)?
        .write_all(bytes)
        .map_err(|error| {
            drop(fs::remove_file(path));
            write_error(error)
        })
}
