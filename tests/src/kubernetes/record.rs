//! Persists a list of the host resources that a cluster creates. It is written up front so that
//! `down` can clean up even after `kill -9`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use super::cgroups;
use crate::lab::{Lab, Namespace, remove_labs};

/// xtask checks for this file to detect a running cluster.
const FILE: &str = "cluster.json";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ResourceRecord {
    #[serde(skip)]
    pub(super) folder: PathBuf,
    labs: Vec<String>,
    cgroups: Vec<PathBuf>,
    /// The network namespace of the control plane.
    control: Option<String>,
}

impl ResourceRecord {
    pub(super) fn ensure_no_cluster(folder: &Path) -> Result<()> {
        let is_up = folder.join(FILE).exists();
        ensure!(
            !is_up,
            "a cluster is already running; stop it with `cargo xtask cluster down`"
        );
        Ok(())
    }

    pub(super) fn create(folder: &Path) -> Result<Self> {
        let folder = folder.to_owned();
        let record = Self {
            folder,
            ..Self::default()
        };
        record.write()?;
        Ok(record)
    }

    pub(super) fn read(folder: &Path) -> Result<Self> {
        let file = folder.join(FILE);
        let read = || anyhow::Ok(serde_json::from_slice(&fs::read(&file)?)?);
        let record = read().with_context(|| format!("cannot read {}", file.display()))?;
        let folder = folder.to_owned();
        Ok(Self { folder, ..record })
    }

    fn write(&self) -> Result<()> {
        let temp_file = self.folder.join("cluster.new");
        let file = self.folder.join(FILE);
        fs::write(&temp_file, serde_json::to_vec_pretty(self)?)
            .and_then(|()| fs::rename(&temp_file, &file))
            .with_context(|| format!("cannot write {}", file.display()))
    }

    pub(super) fn add_lab(&mut self, lab: &Lab) -> Result<()> {
        self.labs.push(lab.state().id.clone());
        self.write()
    }

    pub(super) fn add_cgroups(&mut self, cgroups: &[PathBuf]) -> Result<()> {
        self.cgroups.extend_from_slice(cgroups);
        self.write()
    }

    pub(super) fn set_control(&mut self, namespace: &Namespace) -> Result<()> {
        self.control = Some(namespace.name().to_owned());
        self.write()
    }

    pub(super) fn control_plane_namespace(&self) -> Result<Namespace> {
        let namespace = self.control.as_deref().map(Namespace::named);
        namespace
            .filter(|namespace| namespace.path().exists())
            .context(
                "the cluster is still starting, or its labs are gone; \
             run `cargo xtask cluster down` to clean up",
            )
    }

    /// Stops the recorded labs, removes their cgroups, and finally deletes the record.
    pub(super) fn tear_down_cluster(folder: &Path) -> Result<()> {
        let record = Self::read(folder)?;
        remove_labs(|lab| record.labs.contains(&lab.id))?;
        for group in &record.cgroups {
            cgroups::remove(group)?;
        }
        let file = folder.join(FILE);
        fs::remove_file(&file).with_context(|| format!("cannot remove {}", file.display()))
    }
}
