//! Helpers shared by the tests of the service and of the image.

use std::{fs, path::Path, time::Duration};

use crate::lab::{LabError, Result};

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn write(file: &Path, text: &str) -> Result<()> {
    let created = file.parent().map_or(Ok(()), fs::create_dir_all);
    created
        .and_then(|()| fs::write(file, text))
        .map_err(LabError::io("write", file.display()))
}
