//! Tests for finding and reading bundles in nested, damaged and oversized archives.

use std::{
    fs::{self, File},
    io::Write as _,
};

use flate2::{
    Compression,
    write::{DeflateEncoder, GzEncoder},
};
use rawzip::{CompressionMethod, ZipArchiveWriter};
use tar::{EntryType, Header};

use crate::{
    error::Error,
    format::MANIFEST,
    input::Input,
    limits::{MAX_ENTRIES, MAX_LAYERS, MAX_PACKED_BYTES, MAX_UNPACKED_BYTES},
    read::Files,
    search::{BundleInfo, Search},
};

type Entries<'a> = &'a [(&'a str, &'a [u8])];

/// The file that the test bundles contain besides their manifest.
const PART: &str = "agent/status.json";

// Lengths in bytes.
const TAR_BLOCK: usize = 512;
const TAR_END_MARKER: usize = 2 * TAR_BLOCK;
const GZIP_HEADER: usize = 10;
const GZIP_TRAILER: usize = 8;

// Fields of a zip central directory record.
const ZIP_FLAGS_OFFSET: usize = 8;
const ZIP_FLAG_ENCRYPTED: u8 = 1;
const ZIP_METHOD_OFFSET: usize = 10;
const ZIP_METHOD_BZIP2: u8 = 12;

fn manifest(node: &str) -> Vec<u8> {
    format!(r#"{{"format":1,"node":"{node}","at_ms":7}}"#).into_bytes()
}

/// Builds a tar header, bypassing the `tar` crate's path validation.
fn header(path: &str, kind: EntryType, size: u64) -> Vec<u8> {
    let mut header = Header::new_gnu();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_cksum();
    header.as_bytes().to_vec()
}

fn tar(entries: Entries<'_>) -> Vec<u8> {
    let mut tar = Vec::new();
    for (path, bytes) in entries {
        tar.extend(header(path, EntryType::Regular, bytes.len() as u64));
        tar.extend(*bytes);
        tar.resize(tar.len().next_multiple_of(TAR_BLOCK), 0);
    }
    [tar, vec![0; TAR_END_MARKER]].concat()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zip(entries: Entries<'_>) -> Vec<u8> {
    let mut archive = ZipArchiveWriter::new(Vec::new());
    for (path, bytes) in entries {
        let file = archive
            .new_file(*path)
            .compression_method(CompressionMethod::DEFLATE);
        let (mut entry, config) = file.start().unwrap();
        let mut writer = config.wrap(DeflateEncoder::new(&mut entry, Compression::fast()));
        writer.write_all(bytes).unwrap();
        let (encoder, descriptor) = writer.finish().unwrap();
        encoder.finish().unwrap();
        entry.finish(descriptor).unwrap();
    }
    archive.finish().unwrap()
}

/// Builds a `.tar.gz` bundle with one part, containing the node name, followed by the manifest.
fn bundle(node: &str) -> Vec<u8> {
    gzip(&tar(&[
        (&format!("{node}/{PART}"), node.as_bytes()),
        (&format!("{node}/{MANIFEST}"), &manifest(node)),
    ]))
}

/// Returns the archive both unchanged and nested in various container formats.
fn nested_variants(archive_bytes: &[u8]) -> [Vec<u8>; 5] {
    let in_tar_gz = gzip(&tar(&[("case/node.tar.gz", archive_bytes)]));
    let zip_archive = zip(&[("node.tar.gz", archive_bytes)]);
    let deeply_nested = tar(&[("mailed.zip", &zip(&[("case.tgz", &in_tar_gz)]))]);
    [
        archive_bytes.to_vec(),
        gzip(archive_bytes),
        in_tar_gz,
        zip_archive,
        deeply_nested,
    ]
}

/// Reads an input that is expected to contain exactly one bundle.
fn read_one(input: &Input) -> Result<Files, Error> {
    let search = input.search()?;
    assert_eq!(search.bundles.len(), 1, "{search:?}");
    let files = input.read(&search.bundles[0]);
    // `read_part` must enforce the same limits as `read`.
    let mut error = None;
    input.read_part(&search.bundles, PART, |_, part| error = part.err());
    let is_unreadable = search.bundles[0].is_damaged
        || matches!(files, Err(Error::Damaged | Error::Unsupported(_)));
    if !is_unreadable {
        assert_eq!(format!("{error:?}"), format!("{:?}", files.as_ref().err()));
    }
    files
}

#[track_caller]
fn assert_rejected(archive_bytes: Vec<u8>, expected: &str) {
    let error = read_one(&Input::from_bytes(archive_bytes)).unwrap_err();
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn bundle_is_read_from_nested_archives() {
    let files: Entries<'_> = &[(PART, b"a"), (MANIFEST, &manifest("a"))];
    let padded = [bundle("a"), vec![0; 100]].concat();
    for archive_bytes in [bundle("a"), padded, tar(files), zip(files)] {
        for archive_bytes in nested_variants(&archive_bytes) {
            let files = read_one(&Input::from_bytes(archive_bytes)).unwrap();
            assert_eq!(files.keys().collect::<Vec<_>>(), [PART, MANIFEST]);
            assert_eq!(files[PART], b"a");
        }
    }
}

#[test]
fn unrelated_files_do_not_count_against_bundle_limits() {
    let others = [
        header("gather/link", EntryType::Symlink, 0),
        header("gather/pods/", EntryType::Directory, 0).repeat(MAX_ENTRIES + 1),
        tar(&[
            ("gather/manifest.json", br#"{"format":1,"images":[]}"#),
            ("gather/audit.log.gz", &gzip(b"a log")),
            ("gather/nodes/a.tar.gz", &bundle("a")),
            ("gather/nodes/copy.zip", &zip(&[("a.tgz", &bundle("a"))])),
        ]),
    ];
    let input = Input::from_bytes(others.concat());
    assert!(input.search().unwrap().failures.is_empty());
    assert_eq!(read_one(&input).unwrap()[PART], b"a");
}

#[test]
fn each_bundle_can_be_opened_by_its_listed_path() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = tar(&[("b.tgz", &bundle("b")), ("b.tgz.2", &bundle("c"))]);
    fs::write(dir.path().join("case.zip"), zip(&[("nodes", &nodes)])).unwrap();
    let joined = [bundle("d"), bundle("a")].concat();
    fs::write(dir.path().join("joined"), joined).unwrap();
    let input = Input::open(dir.path()).unwrap();
    let bundles = input.search().unwrap().bundles;
    let names: Vec<_> = bundles.iter().map(|info| &*info.node).collect();
    assert_eq!(names, ["a", "b", "c", "d"]);
    for info in &bundles {
        let files = read_one(&Input::open(&info.path).unwrap()).unwrap();
        assert_eq!(files[PART], info.node.as_bytes());
    }
    let mut parts = 0;
    let check_part = |info: &BundleInfo, part: Result<Vec<u8>, Error>| {
        assert_eq!(part.unwrap(), info.node.as_bytes());
        parts += 1;
    };
    input.read_part(&bundles[1..], PART, check_part);
    assert_eq!(parts, 3);
}

#[test]
fn unreadable_sibling_archives_are_reported() {
    let intact = bundle("a");
    let other = bundle("b");
    let input = Input::from_bytes(tar(&[
        ("a.tar.gz", &intact),
        ("b.tar.gz", &other[..other.len() - 1]),
        ("c.tar.bz2", b"BZh9"),
    ]));
    let Search {
        bundles, failures, ..
    } = input.search().unwrap();
    let damaged: Vec<_> = bundles.iter().map(|info| info.is_damaged).collect();
    assert_eq!(damaged, [false, true]);
    assert!(matches!(input.read(&bundles[1]), Err(Error::CutOff)));
    assert_eq!(
        failures.iter().map(ToString::to_string).collect::<Vec<_>>(),
        [
            "-/b.tar.gz: it is damaged or cut off; copy it again",
            "-/c.tar.bz2: it is packed with bzip2; unpack it and pass the folder"
        ]
    );
}

#[test]
fn corrupt_zip_never_yields_wrong_content() {
    let intact = zip(&[(PART, b"content"), (MANIFEST, &manifest("a"))]);
    // At each position, first truncate the archive, then flip one bit.
    for position in 0..intact.len() {
        read_one(&Input::from_bytes(intact[..position].to_vec())).unwrap_err();
        let mut changed = intact.clone();
        changed[position] ^= 0x10;
        let files = read_one(&Input::from_bytes(changed)).unwrap_or_default();
        assert!(files.get(PART).is_none_or(|part| part == b"content"));
    }
}

#[test]
fn invalid_or_excess_entries_are_rejected_at_any_depth() {
    let directories = header("a/b/", EntryType::Directory, 0).repeat(MAX_ENTRIES);
    let entry = |path, kind| header(path, kind, 0);
    for (entries, expected) in [
        (entry("a/b", EntryType::Symlink), "not a regular file"),
        (entry("a/b", EntryType::Link), "not a regular file"),
        (entry("a/b", EntryType::Fifo), "not a regular file"),
        (entry("a/b", EntryType::Regular).repeat(2), "a second entry"),
        (directories, "it has more than 4096 entries"),
    ] {
        let archive_bytes = [entries, tar(&[("a/manifest.json", &manifest("a"))])].concat();
        for archive_bytes in nested_variants(&gzip(&archive_bytes)) {
            assert_rejected(archive_bytes, expected);
        }
    }
}

#[test]
fn limits_also_apply_to_directories() {
    let dir = tempfile::tempdir().unwrap();
    let read = || read_one(&Input::open(dir.path()).unwrap());
    let path = |name: &str| dir.path().join(name);
    fs::write(path(MANIFEST), manifest("a")).unwrap();
    assert_eq!(read().unwrap().len(), 1);
    let large = File::create(path("large")).unwrap();
    large.set_len(MAX_UNPACKED_BYTES + 1).unwrap();
    assert!(matches!(read(), Err(Error::LargeBundle)));
    fs::remove_file(path("large")).unwrap();
    #[cfg(unix)]
    {
        std::os::unix::fs::symlink(".", path("link")).unwrap();
        assert!(matches!(read(), Err(Error::NoFile(_))));
        fs::remove_file(path("link")).unwrap();
    }
    for number in 0..MAX_ENTRIES {
        File::create(path(&number.to_string())).unwrap();
    }
    assert!(matches!(read(), Err(Error::ManyEntries)));
}

#[test]
fn oversized_bundle_is_rejected_before_reading() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let size = MAX_UNPACKED_BYTES;
    let start = [
        tar(&[(MANIFEST, &manifest("a"))]),
        header("large", EntryType::Regular, size),
    ]
    .concat();
    file.write_all(&start).unwrap();
    file.as_file()
        .set_len(start.len() as u64 + size + TAR_END_MARKER as u64)
        .unwrap();
    let read = read_one(&Input::open(file.path()).unwrap());
    assert!(matches!(read, Err(Error::LargeBundle)), "{read:?}");
}

#[test]
fn decompression_bomb_is_rejected() {
    // 140 gzip members of 1 MiB each.
    let zeros = gzip(&vec![0; 1 << 20]).repeat(140);
    let archive_bytes = [gzip(&header("zeros", EntryType::Regular, 1 << 32)), zeros].concat();
    let zip_archive = zip(&[("a.tar.gz", &bundle("a")), ("zeros.tar.gz", &archive_bytes)]);
    assert_rejected(
        zip_archive,
        "more than 128 MiB and more than 200 times its size",
    );
}

#[test]
fn oversized_gnu_long_name_is_rejected() {
    let name = header("././@LongLink", EntryType::GNULongName, 6 << 20);
    let archive_bytes = [name, vec![b'a'; 6 << 20], tar(&[("a", b"")])].concat();
    assert_rejected(archive_bytes, "damaged");
}

#[test]
fn oversized_nested_zip_is_rejected() {
    let mut large = vec![0; usize::try_from(MAX_PACKED_BYTES).unwrap() + 1];
    large[..4].copy_from_slice(b"PK\x03\x04");
    let mut archive_bytes = header("a.zip", EntryType::Regular, large.len() as u64);
    archive_bytes.append(&mut large);
    archive_bytes.resize(
        archive_bytes.len().next_multiple_of(TAR_BLOCK) + TAR_END_MARKER,
        0,
    );
    assert_rejected(archive_bytes, "a zip file larger than 64 MiB");
}

#[test]
fn bundles_with_same_path_are_rejected() {
    let one = manifest("a");
    let other = manifest("b");
    assert_rejected(
        tar(&[(MANIFEST, &one), (MANIFEST, &other)]),
        "the same path",
    );
}

#[test]
fn nesting_limit_applies_to_gzip_tar_and_zip() {
    type Layer = fn(&[u8]) -> Vec<u8>;
    let layers: [Layer; 3] = [
        gzip,
        |archive_bytes| tar(&[("a", archive_bytes)]),
        |archive_bytes| zip(&[("a", archive_bytes)]),
    ];
    for layer in layers {
        // The bundle itself, a `.tar.gz`, already has two layers.
        let deepest = (2..MAX_LAYERS).fold(bundle("a"), |archive_bytes, _| layer(&archive_bytes));
        assert_rejected(layer(&deepest), "more than 8 layers");
        read_one(&Input::from_bytes(deepest)).unwrap();
    }
}

/// Asserts that the input holds exactly one intact bundle, for node `a`. Returns the search
/// failures, one per line.
#[track_caller]
fn search_failures(input: &Input) -> String {
    assert_eq!(read_one(input).unwrap()[PART], b"a");
    let failures = input.search().unwrap().failures;
    failures
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn macos_metadata_is_ignored() {
    let entries: Entries<'_> = &[
        ("a.tgz", &bundle("a")),
        ("._a.tgz", b"attributes"),
        ("__MACOSX/neighsteer-a-20260101T000000Z/._agent", b""),
        ("__MACOSX/neighsteer-a-20260101T000000Z", b""),
        ("__MACOSX/._a.tgz", b"attributes"),
    ];
    assert_eq!(search_failures(&Input::from_bytes(tar(entries))), "");
}

#[test]
fn zip_created_from_pipe_is_readable() {
    let mut archive = ZipArchiveWriter::new(Vec::new());
    // `zip` marks piped data with the FIFO file type.
    let file = archive.new_file("-").unix_permissions(0o010_600);
    let (mut entry, config) = file.start().unwrap();
    let mut writer = config.wrap(&mut entry);
    writer.write_all(&bundle("a")).unwrap();
    let (_, descriptor) = writer.finish().unwrap();
    entry.finish(descriptor).unwrap();
    let input = Input::from_bytes(archive.finish().unwrap());
    assert_eq!(search_failures(&input), "");
}

#[test]
fn partial_bundles_are_reported() {
    let other = bundle("b");
    let intact = manifest("b");
    for (name, content, expected) in [
        (
            "b.tar.gz",
            &b""[..],
            "b.tar.gz: it is not a folder or a tar",
        ),
        ("b.tgz", &other[..1], "b.tgz: it is not a folder or a tar"),
        ("b.tgz", &other[..30], "b.tgz: it is damaged or cut off"),
        (
            "b.TAR.gz",
            &gzip(b""),
            "b.TAR.gz: it is not a folder or a tar",
        ),
        (
            "b.zip",
            b"<html>Not found",
            "b.zip: it is not a folder or a tar",
        ),
        ("b/manifest.json", b"", "b/manifest.json: it is damaged"),
        (
            "b/manifest.json",
            &intact[..20],
            "b/manifest.json: it is damaged",
        ),
        ("b/agent/status.json", b"{}", "b: it looks like a bundle"),
        (
            "b/rows/open-vswitch.jsonl",
            b"",
            "b: it looks like a bundle",
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
        fs::write(dir.path().join("a.tgz"), bundle("a")).unwrap();
        let entries: Entries<'_> = &[(name, content), ("a.tgz", &bundle("a"))];
        let tar = Input::from_bytes(tar(entries));
        let zip = Input::from_bytes(zip(entries));
        for input in [Input::open(dir.path()).unwrap(), tar, zip] {
            let failures = search_failures(&input);
            assert!(
                failures.contains(expected) && !failures.contains('\n'),
                "{name}: {failures}"
            );
        }
    }
}

#[test]
#[cfg(unix)]
fn symlink_to_possible_bundle_is_reported() {
    use std::os::unix::fs::symlink;
    let link = header("b.tar.gz", EntryType::Symlink, 0);
    let archive_bytes = [link, tar(&[("a.tgz", &bundle("a"))])].concat();
    assert!(search_failures(&Input::from_bytes(archive_bytes)).contains("b.tar.gz: it is a link"));

    let dir = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.tgz"), bundle("a")).unwrap();
    fs::write(elsewhere.path().join("b"), bundle("b")).unwrap();
    let link = dir.path().join("other");
    let input = Input::open(dir.path()).unwrap();
    for (target, is_reported) in [
        (elsewhere.path().join("b"), true),
        (elsewhere.path().to_owned(), true),
        (dir.path().join("a.tgz"), false),
        (dir.path().to_owned(), false),
    ] {
        symlink(&target, &link).unwrap();
        let failures = search_failures(&input);
        assert_eq!(
            failures.contains("other: it is a link"),
            is_reported,
            "{target:?}"
        );
        fs::remove_file(&link).unwrap();
    }
}

#[test]
fn truncated_archive_still_yields_earlier_bundle() {
    let intact = tar(&[
        ("a/manifest.json", &manifest("a")),
        ("a/agent/status.json", b"a"),
        ("b/manifest.json", &manifest("b")),
        ("b/agent/status.json", b"b"),
    ]);
    // Each bundle has two files, and each file takes a header block and a data block.
    let bundle_len = 4 * TAR_BLOCK;
    for length in (bundle_len..=2 * bundle_len).step_by(128) {
        let truncated_gzip = gzip(&intact[..length]);
        let truncated_gzip = truncated_gzip[..truncated_gzip.len() - GZIP_TRAILER].to_vec();
        for (archive_bytes, is_uncompressed) in
            [(intact[..length].to_vec(), true), (truncated_gzip, false)]
        {
            let input = Input::from_bytes(archive_bytes);
            // The first bundle is not known to be complete until the next header has been read in
            // full, unless an uncompressed archive ends exactly after that bundle.
            let ends_cleanly = is_uncompressed && length == bundle_len;
            if length < bundle_len + TAR_BLOCK && !ends_cleanly {
                assert!(matches!(input.search(), Err(Error::CutOff)), "{length}");
                continue;
            }
            let Search {
                bundles, failures, ..
            } = input.search().unwrap();
            assert!(!failures.is_empty() && !bundles[0].is_damaged, "{length}");
            assert_eq!(input.read(&bundles[0]).unwrap()[PART], b"a");
        }
    }
}

#[test]
fn unreadable_entry_does_not_affect_sibling_bundle() {
    let long = "d/".repeat(600);
    let archive_bytes = zip(&[(&format!("{long}x"), b""), ("a.tgz", &bundle("a"))]);
    assert!(search_failures(&Input::from_bytes(archive_bytes)).contains("a path longer than"));

    // Make `notes.txt` unreadable by patching its record in the zip's central directory.
    for (offset, value, expected) in [
        (ZIP_FLAGS_OFFSET, ZIP_FLAG_ENCRYPTED, "a password"),
        (
            ZIP_METHOD_OFFSET,
            ZIP_METHOD_BZIP2,
            "a zip compression method",
        ),
    ] {
        let mut archive_bytes = zip(&[("notes.txt", b"notes"), ("a.tgz", &bundle("a"))]);
        let record = archive_bytes
            .windows(4)
            .position(|bytes| bytes == b"PK\x01\x02");
        archive_bytes[record.unwrap() + offset] = value;
        let failures = search_failures(&Input::from_bytes(archive_bytes));
        assert!(
            failures.contains(&format!("notes.txt: it is packed with {expected}")),
            "{failures}"
        );
    }

    let one = manifest("b");
    let other = manifest("c");
    let shared = tar(&[
        ("b/manifest.json", &one),
        ("b/manifest.json", &other),
        ("a", &bundle("a")),
    ]);
    assert!(search_failures(&Input::from_bytes(shared)).contains("the same path"));
}

#[test]
fn excess_empty_streams_and_blocks_are_rejected() {
    const EXPECTED: &str = "empty or nearly empty";
    let empty = gzip(b"").repeat(100_000);
    let start = gzip(&header("a", EntryType::Regular, 1 << 20));
    let tiny = [start, gzip(b"a").repeat(100_000)].concat();
    // A gzip header, followed by empty uncompressed deflate blocks.
    let stored_blocks = [
        &gzip(b"")[..GZIP_HEADER],
        &b"\0\0\0\xff\xff".repeat(100_000),
    ]
    .concat();
    for archive_bytes in [gzip(&empty), empty, gzip(&tiny), stored_blocks] {
        assert_rejected(archive_bytes, EXPECTED);
    }
}

#[test]
fn exhausted_shared_budget_does_not_starve_bundle() {
    let dir = tempfile::tempdir().unwrap();
    // Each file unpacks to 70 MiB, so only one of the three fits in the shared 128 MiB budget.
    let start = gzip(&header("zeros", EntryType::Regular, 70 << 20));
    let zeros = gzip(&[start, gzip(&vec![0; 1 << 20]).repeat(71)].concat());
    for name in ["1", "2", "3"] {
        fs::write(dir.path().join(name), &zeros).unwrap();
    }
    fs::write(dir.path().join("a.tgz"), bundle("a")).unwrap();
    let Search {
        bundles, failures, ..
    } = Input::open(dir.path()).unwrap().search().unwrap();
    assert_eq!((bundles.len(), failures.len()), (1, 2), "{failures:?}");
    assert!(failures[0].to_string().contains("200 times its size"));
}

#[test]
fn read_part_rejects_incomplete_bundle() {
    let manifest_json = br#"{"format":1,"parts":{"agent/status.json":1,"host.json":1}}"#;
    let input = Input::from_bytes(tar(&[(MANIFEST, manifest_json), (PART, b"a")]));
    let mut parts = Vec::new();
    input.read_part(&input.search().unwrap().bundles, PART, |_, part| {
        parts.push(part)
    });
    assert!(matches!(parts[..], [Err(Error::Incomplete)]), "{parts:?}");
}

#[test]
fn unusual_paths_and_trailing_text_are_tolerated() {
    for dir in ["/tmp/a/", "../a/", "a/../../b/", "C:\\a\\"] {
        let files: Entries<'_> = &[
            (&format!("{dir}{PART}"), b"a"),
            (&format!("{dir}{MANIFEST}"), &manifest("a")),
        ];
        for archive_bytes in [tar(files), gzip(&tar(files)), zip(files)] {
            for lines in [0, 1, 40] {
                let archive_bytes = [
                    archive_bytes.clone(),
                    b"Removing debug pod ...\n".repeat(lines),
                ]
                .concat();
                assert_eq!(search_failures(&Input::from_bytes(archive_bytes)), "");
            }
        }
    }
}
