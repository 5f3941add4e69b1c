//! Helpers shared by the systemd service and container image tests.

use std::{fs, path::Path, time::Duration};

use crate::lab::{LabError, Result};

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn write(file: &Path, text: &str) -> Result<()> {
    file.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(file, text))
        .map_err(LabError::io("write", file.display()))
}
