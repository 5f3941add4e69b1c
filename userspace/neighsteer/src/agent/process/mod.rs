//! Process-level plumbing: single-instance locks, systemd notifications, helper threads and the
//! watchdog.

pub mod lock;
pub(crate) mod reload;
pub(crate) mod systemd;
pub(crate) mod task_thread;
pub(crate) mod watchdog;
