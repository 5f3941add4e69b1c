//! A bundle's container: a tar file with gzip, of one folder. It is unpacked into memory, never to a disk.

use std::{
    collections::BTreeMap,
    io::{self, Read as _},
    path::{Component, Path},
};

use anyhow::{Context as _, anyhow, bail, ensure};
use flate2::{Compression, bufread::GzDecoder, write::GzEncoder};
use tar::{Archive, Builder, EntryType, Header};

use super::MANIFEST;
use crate::plain_file;

pub(super) const MAX_PACKED_BYTES: u64 = 64 << 20;
pub(super) const MAX_UNPACKED_BYTES: u64 = 128 << 20;
pub(super) const MAX_ENTRIES: usize = 4_096;
const MAX_PATH_BYTES: usize = 1_024;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Its place in the first header, and its text.
const TAR_MAGIC: (usize, &[u8]) = (257, b"ustar");

/// By path below the archive's folder.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

pub(super) fn pack<'a>(
    folder: &str,
    modified_s: u64,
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
        header.set_mtime(modified_s);
        archive.append_data(&mut header, format!("{folder}/{name}"), bytes)?;
    }
    archive.into_inner()?.finish()
}

/// The bytes of a file, or of standard input if the path is `-`.
pub(super) fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let too_large = || anyhow!("it has more than {} MiB", MAX_PACKED_BYTES >> 20);
    if path == Path::new("-") {
        let mut bytes = Vec::new();
        let mut input = io::stdin().take(MAX_PACKED_BYTES + 1);
        input.read_to_end(&mut bytes)?;
        ensure!(input.limit() > 0, too_large());
        return Ok(bytes);
    }
    ensure!(
        !path.is_dir(),
        "it is a folder; give the .tar.gz file, or pack the folder with `tar czf`"
    );
    ensure!(path.metadata()?.len() <= MAX_PACKED_BYTES, too_large());
    Ok(plain_file::read(path, MAX_PACKED_BYTES)?)
}

pub(super) fn unpack(packed: &[u8]) -> anyhow::Result<Files> {
    // Some browsers gunzip what they download.
    let (place, magic) = TAR_MAGIC;
    if !packed.starts_with(&GZIP_MAGIC)
        && packed.get(place..).is_some_and(|it| it.starts_with(magic))
    {
        return below_folder(entries(packed)?);
    }
    ensure!(
        packed.starts_with(&GZIP_MAGIC),
        "it is no gzip file; give the .tar.gz file that `neighsteer bundle` wrote"
    );
    // The limit also covers what `tar` reads by itself: long names and extended headers.
    let mut stream = GzDecoder::new(packed).take(MAX_UNPACKED_BYTES + 1);
    let files = entries(&mut stream).and_then(|files| {
        // The checksum is at the end.
        io::copy(&mut stream, &mut io::sink()).map_err(damaged)?;
        Ok(files)
    });
    ensure!(stream.limit() > 0, too_large_unpacked());
    below_folder(files?)
}

fn entries(stream: impl io::Read) -> anyhow::Result<Files> {
    let (mut files, mut room) = (Files::new(), MAX_UNPACKED_BYTES);
    let mut archive = Archive::new(stream);
    for (position, entry) in archive.entries().map_err(damaged)?.enumerate() {
        ensure!(
            position < MAX_ENTRIES,
            "it has more than {MAX_ENTRIES} entries"
        );
        let mut entry = entry.map_err(damaged)?;
        let path = entry.path().map_err(damaged)?.into_owned();
        ensure!(
            path.as_os_str().len() <= MAX_PATH_BYTES,
            "it has a path of more than {MAX_PATH_BYTES} bytes"
        );
        let name = relative(&path)?;
        match entry.header().entry_type() {
            EntryType::Regular => {}
            EntryType::Directory => continue,
            _ => bail!("its entry {} is not a regular file", path.display()),
        }
        room = (room.checked_sub(entry.size())).with_context(too_large_unpacked)?;
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).map_err(damaged)?;
        insert(&mut files, name, bytes)?;
    }
    Ok(files)
}

fn insert(files: &mut Files, name: String, bytes: Vec<u8>) -> anyhow::Result<()> {
    ensure!(
        !files.contains_key(&name),
        "it has a second entry like {name}; give the bundle of one node"
    );
    files.insert(name, bytes);
    Ok(())
}

/// Takes the first folder off each path, unless the archive was packed from inside that folder.
fn below_folder(files: Files) -> anyhow::Result<Files> {
    if files.contains_key(MANIFEST) {
        return Ok(files);
    }
    let mut below = Files::new();
    for (path, bytes) in files {
        let name = path.split_once('/').map_or(&*path, |(_, name)| name);
        insert(&mut below, name.to_owned(), bytes)?;
    }
    Ok(below)
}

fn relative(path: &Path) -> anyhow::Result<String> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name.to_string_lossy()),
            Component::CurDir => {}
            _ => bail!("its entry {} leads out of its folder", path.display()),
        }
    }
    Ok(names.join("/"))
}

fn too_large_unpacked() -> String {
    format!(
        "unpacked, it has more than {} MiB",
        MAX_UNPACKED_BYTES >> 20
    )
}

fn damaged(error: io::Error) -> anyhow::Error {
    anyhow!(error).context("it is damaged or cut off; copy it again")
}
