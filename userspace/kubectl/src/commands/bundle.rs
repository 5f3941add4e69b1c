//! Implements `bundle`, which downloads a support bundle from each agent into one directory. The
//! archives are never extracted.

use std::{
    fs::{self, DirBuilder},
    io::{self, BufReader},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use neighsteer_contract::text::Text;
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

use crate::{
    api::Error,
    args::is_kubernetes_name,
    clock::now_ms,
    fleet::{Fleet, agents::Agent},
    merge::{
        Coverage,
        bundle::{BundleReport, SavedBundle, validate_archive},
    },
    output,
};

/// Per-node download limit.
const MAX_ARCHIVE_MIB: usize = 64;

pub(super) async fn run(
    fleet: &Fleet,
    folder: Option<&Path>,
) -> anyhow::Result<(BundleReport, Coverage)> {
    let default_folder = || PathBuf::from(format!("neighsteer-bundle-{}", now_ms() / 1_000));
    let is_default = folder.is_none();
    let folder = &folder.map_or_else(default_folder, Path::to_owned);
    let name = Text::new(folder.to_string_lossy());
    let mut entries = create_private_dir(folder)
        .and_then(|()| fs::read_dir(folder))
        .with_context(|| format!("cannot create the folder {name}"))?;
    let is_empty = entries.next().is_none();
    ensure!(
        is_empty,
        "the folder {name} is not empty: choose another one"
    );

    let mut report = BundleReport {
        folder: name,
        nodes: Default::default(),
    };
    let query = async |agent: &Agent| save(fleet, agent, folder).await;
    let merge = |agent: &Agent, saved| {
        report.nodes.insert(agent.node.clone(), saved);
    };
    let coverage = fleet.query_each(fleet.agents(), query, merge).await;
    if is_default && report.nodes.is_empty() {
        // Best-effort cleanup. Reporting a failure here would mask the reason nothing was saved.
        let _ = fs::remove_dir(folder);
    }
    let coverage = coverage?;
    if coverage.answered > 0 {
        fs::write(folder.join("index.json"), output::json(&report, &coverage)?)
            .with_context(|| format!("cannot write index.json in {}", report.folder))?;
    }
    Ok((report, coverage))
}

/// Creates a directory with mode 0700 on Unix, since bundles contain addresses and tenant network
/// names. An existing directory is left as it is.
fn create_private_dir(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

fn save_error(error: impl Into<io::Error>) -> Error {
    Error::other(format!("cannot save the answer: {}", error.into()))
}

/// Downloads and validates one node's bundle, and saves it as `<node>.tar.gz`.
async fn save(fleet: &Fleet, agent: &Agent, folder: &Path) -> Result<SavedBundle, Error> {
    if !is_kubernetes_name(&agent.node) {
        return Err(Error::other("the node's name is not valid as a file name"));
    }
    // Use a temporary file so that partial or timed-out downloads are deleted.
    let mut file = NamedTempFile::new_in(folder).map_err(save_error)?;
    let exit = fleet
        .api
        .exec(
            &agent.container,
            &["bundle", "-"],
            &mut file,
            MAX_ARCHIVE_MIB,
        )
        .await?;
    if exit.code != 0 {
        return Err(match exit.error() {
            Error::Other(text) if text.starts_with("unrecognized subcommand") => Error::TooOld,
            error => error,
        });
    }

    fleet.add_caveats(agent, exit.warnings());
    let archive = BufReader::new(file.reopen().map_err(save_error)?);
    let validation = spawn_blocking(|| validate_archive(archive))
        .await
        .map_err(save_error)?;
    validation.map_err(|error| Error::other(format!("the archive was rejected: {error}")))?;
    let path = format!("{}.tar.gz", agent.node);
    let file = file
        .persist_noclobber(folder.join(&path))
        .map_err(save_error)?;
    Ok(SavedBundle {
        path,
        bytes: file.metadata().map_err(save_error)?.len(),
    })
}
