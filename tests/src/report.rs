//! What the demo and the benchmark suite have in common.

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Tables
    Text,
    /// One object
    Json,
}
