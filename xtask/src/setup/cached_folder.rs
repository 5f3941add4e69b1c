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
    /// The cache key. A directory with a different recipe is rebuilt.
    pub(super) recipe: String,
}

impl CachedFolder {
    /// Checks whether the directory is complete and has the current recipe.
    pub(super) fn is_current(&self) -> bool {
        fs::read_to_string(self.folder.join(STAMP)).is_ok_and(|text| text == self.recipe)
    }

    /// Creates the directory unless it is up to date. `make` fills an existing, empty directory.
    pub(super) fn ensure(
        &self,
        workspace: &Workspace,
        what: &str,
        make: impl FnOnce(&Path, &Step) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if self.is_current() {
            return Ok(());
        }
        let step = progress::step(format!("fetching {what}"));
        // Another xtask may be fetching the same directory. Wait for it, and reuse its result.
        let _lock = files::lock(&workspace.target.join("fetching.lock"))?;
        if self.is_current() {
            return Ok(());
        }
        let part = PathBuf::from(format!("{}.part", self.folder.display()));
        files::remove(&part)?;
        files::make_folder(&part)?;
        make(&part, &step).with_context(|| format!("cannot fetch {what}"))?;
        files::write(&part.join(STAMP), &self.recipe)?;
        files::remove(&self.folder)?;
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
            recipe: "1".to_owned(),
        };
        assert!(!cache.is_current());
    }
}
