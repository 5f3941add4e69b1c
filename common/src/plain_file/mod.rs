//! Reads small files whole, with a size limit and without blocking.

// The kubectl plugin uses `text`, also on Windows.
pub mod text;

#[cfg(unix)]
use std::{
    fs::OpenOptions,
    io::{self, Read as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

#[cfg(unix)]
use nix::fcntl::OFlag;

/// Reads a whole regular file. Other files are refused without blocking: opening a FIFO would wait for its writer, and
/// a device may never end.
///
/// # Errors
/// If the file cannot be read, is not a regular file, or has more than `max` bytes.
#[cfg(unix)]
pub fn read(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(OFlag::O_NONBLOCK.bits())
        .open(path)?;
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

/// The whole file as text, in any encoding that [`text::decode`] reads.
///
/// # Errors
/// As [`read`], and if the file is not text.
#[cfg(unix)]
pub fn read_text(path: &Path, max: u64) -> io::Result<String> {
    Ok(text::decode(&read(path, max)?)?.into_owned())
}

#[cfg(test)]
mod tests {
    use nix::{sys::stat::Mode, unistd::mkfifo};

    use super::*;

    #[test]
    fn nothing_but_a_short_ordinary_file_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        mkfifo(&path, Mode::S_IRWXU).unwrap();
        for odd in [&*path, directory.path(), Path::new("/dev/zero")] {
            assert!(read(odd, 8).is_err(), "{odd:?}");
        }
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "12345678").unwrap();
        assert_eq!(read_text(&path, 8).unwrap(), "12345678");
        assert!(read(&path, 7).is_err());
    }
}
