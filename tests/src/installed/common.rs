//! Helpers shared by the systemd service and container image tests.

use std::{fs, path::Path, time::Duration};

use crate::lab::{LabError, Result};

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn write(file: &Path, text: &str) -> Result<()> {
    if let Some(parent) = file.parent() {
        fs::create_dir_all(parent).map_err(LabError::io("write", file.display()))?;
    }
    fs::write(file, text).map_err(LabError::io("write", file.display()))
}
