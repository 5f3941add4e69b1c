//! The output format option shared by the demo and the benchmark suite.

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Tables
    Text,
    /// One object
    Json,
}
