//! Caches downloads in directories that are populated atomically and reused until their cache key
//! changes.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use crate::{
    files,
    progress::{self, Step},
    workspace::Workspace,
};

/// Marks a directory as complete and stores its cache key.
const STAMP: &str = ".neighsteer";

/// A cached directory and its cache key.
pub(super) struct CachedFolder {
    /// The directory's path.
    pub(super) folder: PathBuf,
    /// Describes the contents. A directory with a different key is rebuilt.
    pub(super) cache_key: String,
}

impl CachedFolder {
    /// Checks whether the directory is complete and has the current key.
    pub(super) fn is_current(&self) -> bool {
        fs::read_to_string(self.folder.join(STAMP)).is_ok_and(|text| text == self.cache_key)
    }

    /// Creates the directory unless it is up to date. `populate` fills a new, empty directory.
    pub(super) fn ensure(
        &self,
        workspace: &Workspace,
        description: &str,
        populate: impl FnOnce(&Path, &Step) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if self.is_current() {
            return Ok(());
        }
        let step = progress::step(format!("fetching {description}"));
        // Another xtask may be fetching the same directory. Wait for it, and reuse its result.
        let _lock = files::lock(&workspace.target.join("fetching.lock"))?;
        if self.is_current() {
            return Ok(());
        }
        let part = PathBuf::from(format!("{}.part", self.folder.display()));
        files::remove_dir(&part)?;
        files::create_dir(&part)?;
        populate(&part, &step).with_context(|| format!("cannot fetch {description}"))?;
        files::write(&part.join(STAMP), &self.cache_key)?;
        files::remove_dir(&self.folder)?;
        files::rename(&part, &self.folder)?;
        step.done();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_without_stamp_is_stale() {
        let cache = CachedFolder {
            folder: PathBuf::from("/"),
            cache_key: "1".to_owned(),
        };
        assert!(!cache.is_current());
    }
}
