//! Fuzzes the parser for standalone OVSDB files. The fuzzer cannot guess checksums, so the input is
//! parsed a second time with a valid record header before each line.

use std::io::Read as _;

use neighsteer_ovsdb::{
    file::{Contents, DatabaseFile, FileError, is_database},
    wire::monitor::{MonitorRequest, TableRequest},
};
use sha1::{Digest as _, Sha1};

/// Parses `file`, delivering it in two chunks divided at offset `split`.
fn read(file: &[u8], split: usize) -> Result<Contents, FileError> {
    let (first, second) = file.split_at(split);
    let request = MonitorRequest::new().table(TableRequest::new("T", ["one", "set", "map"]));
    DatabaseFile::open(first.chain(second))?.read(&request)
}

fn with_headers(data: &[u8]) -> Vec<u8> {
    data.split_inclusive(|byte| *byte == b'\n')
        .flat_map(|line| {
            let hash: String = Sha1::digest(line)
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect();
            [
                format!("OVSDB JSON {} {hash}\n", line.len()).as_bytes(),
                line,
            ]
            .concat()
        })
        .collect()
}

pub(super) fn run(data: &[u8]) {
    let _ = is_database(data);
    if let Err(error) = read(data, 0) {
        let _ = error.to_string();
    }
    let file = with_headers(data);
    let Ok(whole) = read(&file, 0) else { return };
    let split = read(&file, file.len() / 2).expect("chunked input should parse too");
    assert_eq!(split.snapshot.tables, whole.snapshot.tables);
    // A truncated trailing record must not change any rows. Parsing may still fail, because the
    // first transaction has to be complete.
    if let Ok(cut) = read(&[&file[..], b"OVSDB JSON 9 0\n{\"T\":"].concat(), 0) {
        assert_eq!(cut.snapshot.tables, whole.snapshot.tables);
    }
}
