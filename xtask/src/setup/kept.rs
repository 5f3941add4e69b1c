//! Folders below the target folder that are made once: each is there and complete, or not there.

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

/// Says, in a folder, that it is complete, and by which recipe.
const STAMP: &str = ".neighsteer";

/// A folder and how it is known to be the right one.
pub(super) struct Kept {
    /// Where it is.
    pub(super) folder: PathBuf,
    /// What it was made of; a folder of another recipe is rebuilt.
    pub(super) recipe: String,
}

impl Kept {
    /// Whether it is there.
    pub(super) fn is_there(&self) -> bool {
        fs::read_to_string(self.folder.join(STAMP)).is_ok_and(|text| text == self.recipe)
    }

    /// Fetches it if it is missing; says nothing when it is there. `make` fills a folder that is
    /// there and empty.
    pub(super) fn ensure(
        &self,
        workspace: &Workspace,
        what: &str,
        make: impl FnOnce(&Path, &Step) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if self.is_there() {
            return Ok(());
        }
        let step = progress::step(format!("fetching {what}"));
        // Another xtask may be at it: it goes first, and what it leaves is taken.
        let _lock = files::lock(&workspace.target.join("fetching.lock"))?;
        if self.is_there() {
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
    fn a_folder_without_its_stamp_is_not_there() {
        let kept = Kept {
            folder: PathBuf::from("/"),
            recipe: "1".to_owned(),
        };
        assert!(!kept.is_there());
    }
}
