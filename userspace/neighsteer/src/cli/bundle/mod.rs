//! Support bundles. `neighsteer bundle` records a snapshot of a node, which other commands can then
//! read with `--from`.
//!
//! Bundles store raw daemon output rather than conclusions, so later releases can apply their own
//! analysis.
//!
//! Each file in a bundle is called a *part*, and the manifest lists them.

mod archive;
mod decode;
mod known_keys;
pub(crate) mod parts;
#[cfg(test)]
mod tests;

use std::{io, path::Path, sync::OnceLock};

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use neighsteer_bundles::{
    checksum::Checksums,
    format::{FORMAT, MANIFEST},
    input::Input,
    integrity::{Damage, Integrity, NO_CHECKSUMS},
    limits::MAX_UNPACKED_BYTES,
    read::Files,
    search::BundleInfo,
};
use neighsteer_contract::manifest::Manifest;
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

use super::output::terminal::print_to_stderr;

/// Space reserved within the size limit for the manifest and archive headers.
const RESERVE_BYTES: u64 = 8 << 20;
/// How much of the node's name goes into the directory name.
const MAX_NODE_NAME_CHARS: usize = 100;

/// An in-memory snapshot of one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bundle {
    pub(crate) manifest: Manifest,
    files: Files,
    /// The traces part, parsed on first use.
    traces: OnceLock<parts::Traces>,
    /// The damaged parts of a bundle without checksums.
    damage: Vec<Damage>,
}

/// The content of `manifest.json`.
#[derive(Serialize)]
struct PackedManifest<'a> {
    #[serde(flatten)]
    manifest: &'a Manifest,
    #[serde(flatten)]
    checksums: Checksums,
}

impl Bundle {
    /// Creates an empty bundle.
    pub(crate) fn new(node: String, at_ms: i64) -> Self {
        let manifest = Manifest {
            format: FORMAT,
            node,
            at_ms,
            ..Manifest::default()
        };
        Self {
            manifest,
            ..Self::default()
        }
    }

    /// Adds a part that was read at `at_ms`. If `content` is an error or would exceed the bundle's
    /// size limit, the manifest lists the part as missing, with the reason.
    pub(crate) fn add(&mut self, name: &str, at_ms: i64, content: Result<Vec<u8>, String>) {
        let used_bytes: usize = self.files.values().map(Vec::len).sum();
        let content = content.and_then(|bytes| {
            let fits = (used_bytes + bytes.len()) as u64 + RESERVE_BYTES <= MAX_UNPACKED_BYTES;
            let limit_mib = MAX_UNPACKED_BYTES >> 20;
            if fits {
                Ok(bytes)
            } else {
                Err(format!(
                    "the bundle would take up more than {limit_mib} MiB"
                ))
            }
        });
        match content {
            Ok(bytes) => {
                self.manifest.parts.insert(name.to_owned(), at_ms);
                self.files.insert(name.to_owned(), bytes);
            }
            Err(reason) => {
                self.manifest.missing.insert(name.to_owned(), reason);
            }
        }
    }

    /// Returns the name of the archive's top-level directory. The default file name is derived from
    /// it.
    pub(crate) fn directory_name(&self) -> String {
        let node: String = self
            .manifest
            .node
            .chars()
            .take(MAX_NODE_NAME_CHARS)
            .collect();
        let time = self.time().strftime("%Y%m%dT%H%M%SZ");
        format!("neighsteer-{}-{time}", parts::file_name(&node))
    }

    /// When the recording began.
    pub(crate) fn time(&self) -> Timestamp {
        Timestamp::from_millisecond(self.manifest.at_ms).unwrap_or_default()
    }

    /// Packs the bundle as a `.tar.gz`, with the manifest first.
    pub(crate) fn pack(&self) -> io::Result<Vec<u8>> {
        let manifest = parts::json(&PackedManifest {
            manifest: &self.manifest,
            checksums: Checksums::of(&self.files),
        })?;
        let files = self.files.iter().map(|(name, bytes)| (&**name, &**bytes));
        let files = [(MANIFEST, &*manifest)].into_iter().chain(files);
        let mtime_secs = u64::try_from(self.manifest.at_ms / 1_000).unwrap_or_default();
        archive::pack(&self.directory_name(), mtime_secs, files)
    }

    /// Reads a bundle from a directory, archive or pipe, or from standard input if `path` is `-`.
    /// The input must contain exactly one bundle.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        Input::open(path)
            .map_err(anyhow::Error::from)
            .and_then(|input| Self::read_single(&input))
            .with_context(|| format!("cannot read the bundle {}", path.display()))
    }

    fn read_single(input: &Input) -> anyhow::Result<Self> {
        let search = input.search()?;
        for failure in &search.failures {
            print_to_stderr(&format!("warning: cannot search for bundles: {failure}"));
        }
        let [found] = &*search.bundles else {
            print_choices(&search.bundles);
            let count = search.bundles.len();
            bail!("it has {count} bundles: select one with a --from argument shown above");
        };

        // Check the version first, since a newer format may change the types of other fields.
        let format = found.format;
        ensure!(
            format <= FORMAT,
            "it uses format {format}, but this release only supports formats up to {FORMAT}: use \
             a newer neighsteer"
        );

        let mut files = input.read(found)?;
        let manifest = files.remove(MANIFEST).unwrap_or_default();
        let mut integrity = Integrity::default();
        integrity.add(MANIFEST, &manifest);
        let damaged = |name: &str| format!("its part {name} is damaged");
        let manifest: Manifest = serde_json::from_slice(&manifest).context(damaged(MANIFEST))?;
        for (name, at_ms) in &manifest.parts {
            // Reject times that are out of range.
            Timestamp::from_millisecond(*at_ms).map_err(|_| anyhow::anyhow!(damaged(MANIFEST)))?;
            let bytes = files
                .get(name)
                .with_context(|| format!("it lacks {name}, which its manifest lists"))?;
            integrity.add(name, bytes);
            // Validate the agent's JSON up front. Otherwise, commands would mistake a corrupt part
            // for an agent that was not running.
            if name.starts_with(parts::AGENT_DIRECTORY) && name.ends_with(".json") {
                serde_json::from_slice::<IgnoredAny>(bytes).with_context(|| damaged(name))?;
            }
        }
        let has_checksums = integrity.has_checksums();
        if !has_checksums {
            print_to_stderr(&format!("note: {NO_CHECKSUMS}"));
        }
        let damage = integrity.damage(&manifest);
        for damage in &damage {
            // Releases up to 0.5.0 read the other parts of their bundles, so these stay readable.
            ensure!(!has_checksums, "{damage}");
            print_to_stderr(&format!("warning: {damage}"));
        }
        Ok(Self {
            manifest,
            files,
            damage,
            ..Self::default()
        })
    }

    /// Whether the part was recorded.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.files.contains_key(name)
    }

    /// Returns when a part was read, in ms since the epoch. Falls back to the recording's start
    /// time if the part is missing.
    pub(crate) fn read_at_ms(&self, name: &str) -> i64 {
        *self
            .manifest
            .parts
            .get(name)
            .unwrap_or(&self.manifest.at_ms)
    }

    /// Fails if one of the parts that `is_needed` selects is damaged.
    fn ensure_intact(&self, is_needed: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        match self.damage.iter().find(|damage| is_needed(&damage.part)) {
            Some(damage) => bail!("this command needs {}, which is damaged", damage.part),
            None => Ok(()),
        }
    }

    /// Parses a part. Fails with an explanation if it is missing or corrupt.
    fn parse<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.ensure_intact(|part| part == name)?;
        let bytes = match (self.files.get(name), self.manifest.missing.get(name)) {
            (Some(bytes), _) => bytes,
            (None, Some(reason)) => {
                bail!("the bundle lacks {name}, which could not be read on the node: {reason}")
            }
            (None, None) => bail!("the bundle has no {name}"),
        };
        str::from_utf8(bytes)
            .map_err(Into::into)
            .and_then(parse)
            .with_context(|| format!("the bundle's part {name} is damaged"))
    }

    fn json<T: DeserializeOwned>(&self, name: &str) -> anyhow::Result<T> {
        self.parse(name, |text| Ok(serde_json::from_str(text)?))
    }
}

/// Lists `bundles` on standard error, each with the `--from` argument that selects it.
fn print_choices(bundles: &[BundleInfo]) {
    for bundle in bundles {
        let node = &bundle.node;
        let time = Timestamp::from_millisecond(bundle.at_ms).unwrap_or_default();
        let time = time.strftime("%Y-%m-%d %H:%M:%S UTC");
        let path = bundle.path.to_string_lossy();
        // Quoting only fails on NUL bytes, which could not be passed as an argument anyway.
        let path = shlex::try_quote(&path).unwrap_or_default();
        let damaged = if bundle.is_damaged { " (damaged)" } else { "" };

        // A folder's path is ambiguous if other bundles are nested inside it.
        let is_nested =
            |other: &BundleInfo| other.path != bundle.path && other.path.starts_with(&bundle.path);
        let extra_step = if bundles.iter().any(is_nested) {
            "move the other bundles out of its folder, then use "
        } else {
            ""
        };
        print_to_stderr(&format!(
            "node {node} at {time}{damaged}: {extra_step}--from={path}"
        ));
    }
}
