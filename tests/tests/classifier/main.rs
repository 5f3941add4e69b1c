//! The classifier of frames, without a kernel.

mod arm64;
mod captures;
mod validity;
mod verdicts;
