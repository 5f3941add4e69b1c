//! Loads the corpus of edge-case frames and their expected verdicts from `tests/corpus/*.json`. See
//! the README in that directory for the format.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use neighsteer_common::{
    frame::OuterTag,
    ids::Mac,
    policy::Policy,
    verdict::{Decision, Kind, Notes, Verdict},
};
use serde::Deserialize;

use crate::generate::Case;

/// A test case from the corpus.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The file's name, without `.json`.
    pub name: String,
    /// What is unusual about the frame, and where it was seen.
    pub description: String,
    /// The frame, its outer tag and the policy.
    pub case: Case,
    /// The expected verdict.
    pub verdict: Verdict,
    /// The userspace datapath's decision, with an explanation. Only set if ovs-vswitchd (and
    /// therefore `ofproto/trace`) parses the frame differently from the kernel.
    pub userspace: Option<(Decision, String)>,
}

/// An error encountered while loading the corpus.
#[derive(Debug, thiserror::Error)]
pub enum CorpusError {
    /// The file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file does not match the JSON format described in the README.
    #[error("{path} is not a valid corpus entry")]
    Parse {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        #[source]
        source: serde_json::Error,
    },
    /// A field has an invalid value.
    #[error("{path}: {value:?} is not a valid {wanted}")]
    Value {
        /// The file.
        path: PathBuf,
        /// The invalid value.
        value: String,
        /// The expected kind of value.
        wanted: &'static str,
    },
}

/// The JSON form of an [`Entry`].
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    description: String,
    frame: Vec<String>,
    outer_tag: Option<FileTag>,
    bridge_mac: Mac,
    gateway_vlan: Option<u16>,
    #[serde(default)]
    node_addresses: Vec<IpAddr>,
    verdict: FileVerdict,
    userspace: Option<FileUserspace>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileTag {
    tpid: String,
    tci: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileVerdict {
    kind: String,
    decision: String,
    notes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileUserspace {
    decision: String,
    reason: String,
}

/// Loads all entries, sorted by name.
///
/// # Errors
/// Fails on the first unreadable or invalid file.
pub fn load() -> Result<Vec<Entry>, CorpusError> {
    let directory = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/corpus"));
    let read_error = |source| CorpusError::Read {
        path: directory.to_owned(),
        source,
    };
    let mut paths = Vec::new();
    for file in fs::read_dir(directory).map_err(read_error)? {
        let path = file.map_err(read_error)?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "json")
        {
            paths.push(path);
        }
    }
    paths.sort();
    paths.iter().map(|path| read_entry(path)).collect()
}

fn read_entry(path: &Path) -> Result<Entry, CorpusError> {
    let json = fs::read(path).map_err(|source| CorpusError::Read {
        path: path.to_owned(),
        source,
    })?;
    let file: File = serde_json::from_slice(&json).map_err(|source| CorpusError::Parse {
        path: path.to_owned(),
        source,
    })?;
    let invalid = |value: &str, wanted| CorpusError::Value {
        path: path.to_owned(),
        value: value.to_owned(),
        wanted,
    };
    let parse_hex_u16 = |text: &str| {
        text.strip_prefix("0x")
            .and_then(|digits| u16::from_str_radix(digits, 16).ok())
            .ok_or_else(|| invalid(text, "16-bit number in hex"))
    };
    let parse_decision =
        |name: &str| Decision::from_name(name).ok_or_else(|| invalid(name, "decision"));

    let mut frame = Vec::new();
    for line in &file.frame {
        frame.extend(decode_hex(line).ok_or_else(|| invalid(line, "row of hex bytes"))?);
    }
    let outer_tag = match &file.outer_tag {
        Some(tag) => Some(OuterTag {
            tpid: parse_hex_u16(&tag.tpid)?,
            tci: parse_hex_u16(&tag.tci)?,
        }),
        None => None,
    };
    let mut notes = Notes::default();
    for note in &file.verdict.notes {
        notes |= Notes::from_name(note).ok_or_else(|| invalid(note, "note"))?;
    }
    Ok(Entry {
        name: path
            .file_stem()
            .map(|stem| stem.to_string_lossy().into_owned())
            .unwrap_or_default(),
        description: file.description,
        case: Case {
            frame,
            outer_tag,
            policy: Policy {
                bridge_mac: file.bridge_mac.0,
                gateway_vlan: file.gateway_vlan,
                node_addresses: file.node_addresses.into_iter().collect(),
            },
        },
        verdict: Verdict {
            kind: Kind::from_name(&file.verdict.kind)
                .ok_or_else(|| invalid(&file.verdict.kind, "kind"))?,
            decision: parse_decision(&file.verdict.decision)?,
            notes,
        },
        userspace: match &file.userspace {
            Some(userspace) => Some((
                parse_decision(&userspace.decision)?,
                userspace.reason.clone(),
            )),
            None => None,
        },
    })
}

/// Decodes a line of hex digits. Spaces are allowed between bytes.
fn decode_hex(line: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for part in line.split(' ') {
        if part.len() % 2 != 0 || !part.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }
        for offset in (0..part.len()).step_by(2) {
            bytes.push(u8::from_str_radix(&part[offset..offset + 2], 16).ok()?);
        }
    }
    Some(bytes)
}
