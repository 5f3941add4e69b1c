//! Tests the frame classifier in userspace, without loading it into the kernel.

mod arm64;
mod captures;
mod validity;
mod verdicts;
