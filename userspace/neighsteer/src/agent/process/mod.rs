//! The agent as a process: its locks, systemd and the watchdog.

pub mod lock;
pub(crate) mod systemd;
pub(crate) mod task_thread;
pub mod watchdog;
