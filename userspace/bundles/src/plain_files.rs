//! Streams every file in an input to a callback in a single pass, unpacking archives along the way.

use std::{io::Read, path::Path};

use crate::{
    error::Error,
    format::is_macos_metadata,
    input::Input,
    place::is_below,
    walk::{Kind, Step, Visitor, walk},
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
    fn visit(&mut self, place: &str, kind: Kind) -> Step {
        let within = &self.input.within;
        if is_macos_metadata(place) || !(is_below(place, within) || is_below(within, place)) {
            return Step::Skip;
        }
        match kind {
            Kind::File(_) | Kind::Folder => return Step::Enter,
            Kind::LinkOut | Kind::BrokenLink => self.on_error(place, Error::Link),
            Kind::LongPath => self.on_error(place, Error::LongPath),
            Kind::Other => {}
        }
        Step::Skip
    }

    fn read(&mut self, _: &str, _: u64, _: &mut dyn Read) -> Result<(), Error> {
        Ok(())
    }

    fn read_plain(&mut self, place: &str, content: &mut dyn Read) -> Result<(), Error> {
        if is_below(place, &self.input.within) {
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
