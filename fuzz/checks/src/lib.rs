//! The checks that the fuzz targets run on arbitrary bytes. A check panics if it finds a bug.
//!
//! They are shared between the targets in `fuzz/fuzz_targets` and the `fuzz_corpus` test, which
//! replays the corpus.

mod capture;
mod certificate;
mod database_file;
mod flow_text;
mod framing;
mod input;
mod openflow;
mod rows;
mod schema;
mod updates;

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The target's name, which is also its directory name under `fuzz/corpus`.
    pub name: &'static str,
    /// Checks one input, and panics if an invariant is violated.
    pub run: fn(&[u8]),
}

/// All fuzz targets.
pub const TARGETS: [Target; 9] = [
    Target {
        name: "database_file",
        run: database_file::run,
    },
    Target {
        name: "framing",
        run: framing::run,
    },
    Target {
        name: "schema",
        run: schema::run,
    },
    Target {
        name: "updates",
        run: updates::run,
    },
    Target {
        name: "rows",
        run: rows::run,
    },
    Target {
        name: "openflow",
        run: openflow::run,
    },
    Target {
        name: "flow_text",
        run: flow_text::run,
    },
    Target {
        name: "capture",
        run: capture::run,
    },
    Target {
        name: "certificate",
        run: certificate::run,
    },
];

/// Runs the named target on `data`.
///
/// # Panics
/// If an invariant is violated, or there is no such target.
pub fn run(name: &str, data: &[u8]) {
    let target = TARGETS.iter().find(|target| target.name == name);
    (target.expect("unknown fuzz target").run)(data);
}
