//! Packs a bundle's files into a gzipped tar archive with a single top-level directory.

use std::io;

use flate2::{Compression, write::GzEncoder};
use tar::{Builder, EntryType, Header};

pub(super) fn pack<'a>(
    directory: &str,
    mtime_secs: u64,
    files: impl IntoIterator<Item = (&'a str, &'a [u8])>,
) -> io::Result<Vec<u8>> {
    let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, bytes) in files {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(mtime_secs);
        archive.append_data(&mut header, format!("{directory}/{name}"), bytes)?;
    }
    archive.into_inner()?.finish()
}
