//! What the tests of the service and of the image share.

use std::{fs, path::Path, time::Duration};

use crate::lab::{LabError, Result};

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn write(file: &Path, text: &str) -> Result<()> {
    let made = file.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| fs::write(file, text))
        .map_err(LabError::io("write", file.display()))
}
