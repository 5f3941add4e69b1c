//! Reads small files into memory, with a size limit and without blocking on special files.

pub mod text;

#[cfg(unix)]
use std::os::unix::fs::OpenOptionsExt as _;
use std::{
    fs::OpenOptions,
    io::{self, Read as _},
    path::Path,
};

#[cfg(unix)]
use nix::fcntl::OFlag;

/// Reads a regular file into memory. Other file types are rejected without blocking, since opening
/// a FIFO would wait for a writer and a device may never reach EOF.
///
/// # Errors
/// If the file cannot be read, is not a regular file, or has more than `max` bytes.
pub fn read(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    options.custom_flags(OFlag::O_NONBLOCK.bits());
    let file = options.read(true).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    file.take(max.saturating_add(1)).read_to_end(&mut bytes)?;
    match u64::try_from(bytes.len()) {
        Ok(length) if length <= max => Ok(bytes),
        _ => Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it has more than {max} bytes"),
        )),
    }
}

/// Reads a text file in any encoding supported by [`text::decode`].
///
/// # Errors
/// If [`read`] fails or the file is not text.
pub fn read_text(path: &Path, max: u64) -> io::Result<String> {
    Ok(text::decode(&read(path, max)?)?.into_owned())
}

#[cfg(test)]
mod tests {
    use nix::{sys::stat::Mode, unistd::mkfifo};

    use super::*;

    #[test]
    fn special_and_oversized_files_are_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        mkfifo(&path, Mode::S_IRWXU).unwrap();
        for special in [&*path, directory.path(), Path::new("/dev/zero")] {
            assert!(read(special, 8).is_err(), "{special:?}");
        }
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "12345678").unwrap();
        assert_eq!(read_text(&path, 8).unwrap(), "12345678");
        assert!(read(&path, 7).is_err());
    }
}
