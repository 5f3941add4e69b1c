//! Streams every file in an input to a callback in a single pass, unpacking archives along the way.
//!
//! A `place` is the path of an entry relative to the input, with archives treated as directories.

use std::{io::Read, path::Path};

use crate::{
    error::Error,
    format::is_macos_metadata,
    input::Input,
    place::is_within,
    walk::{EntryKind, VisitAction, Visitor, walk},
};

/// Callbacks for [`Input::each_file`]. Archives appear as directories in the paths.
pub trait PlainFiles {
    /// Called for each file that is not an archive. Implementations need not read all of `content`.
    fn read(&mut self, path: &Path, content: &mut dyn Read);

    /// Called when a file, directory or archive cannot be read completely, and for links that are
    /// broken or point outside the input.
    fn failed(&mut self, path: &Path, error: Error);
}

impl Input {
    /// Passes each file in the input to `files`. The input may itself be a single plain file.
    pub fn each_file(&self, files: &mut dyn PlainFiles) {
        walk(self, &mut PlainFileVisitor { input: self, files });
    }
}

struct PlainFileVisitor<'a> {
    input: &'a Input,
    files: &'a mut dyn PlainFiles,
}

impl Visitor for PlainFileVisitor<'_> {
    fn visit(&mut self, place: &str, kind: EntryKind) -> VisitAction {
        let inner_path = &self.input.inner_path;
        if is_macos_metadata(place)
            || !(is_within(place, inner_path) || is_within(inner_path, place))
        {
            return VisitAction::Skip;
        }
        match kind {
            EntryKind::File(_) | EntryKind::Directory => return VisitAction::Enter,
            EntryKind::ExternalLink | EntryKind::BrokenLink => self.on_error(place, Error::Link),
            EntryKind::LongPath => self.on_error(place, Error::LongPath),
            EntryKind::Other => {}
        }
        VisitAction::Skip
    }

    fn read(&mut self, _: &str, _: u64, _: &mut dyn Read) -> Result<(), Error> {
        Ok(())
    }

    fn read_plain(&mut self, place: &str, content: &mut dyn Read) -> Result<(), Error> {
        if is_within(place, &self.input.inner_path) {
            self.files.read(&self.input.path(place), content);
        }
        Ok(())
    }

    fn on_error(&mut self, place: &str, error: Error) {
        self.files.failed(&self.input.path(place), error);
    }

    fn is_done(&self) -> bool {
        false
    }
}
