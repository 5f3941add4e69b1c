//! Moves pin directories to follow interfaces that were renamed after their program was attached.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use super::{
    error::{DatapathError, cannot, cannot_list},
    links, owners,
    pins::{self, Pins},
};

/// How long to wait for another process that is moving pins. A move takes milliseconds.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A pin directory that has to move because its interface was renamed.
struct PinMove {
    from: Pins,
    /// A temporary location, used if `from` is the destination of another move.
    temporary: Pins,
    to: Pins,
    interface: String,
}

/// Moves an interface's pins to its new name, preserving the link and counters. Returns `true` if
/// there were any. Existing pins at the destination are removed unless their link is still
/// attached.
///
/// # Errors
/// If the pins cannot be moved, for example because another interface is using the destination.
pub fn rename(bpffs: &Path, from: &str, to: &str) -> Result<bool, DatapathError> {
    let _lock = lock(bpffs);
    move_pins(&Pins::new(bpffs, from), &Pins::new(bpffs, to))
}

/// Prevents other threads and processes from moving pins until the guards are dropped. Waits
/// indefinitely for other threads, but gives up on the cross-process file lock after `LOCK_TIMEOUT`
/// and continues without it.
pub(super) fn lock(bpffs: &Path) -> (Option<File>, MutexGuard<'static, ()>) {
    static THREAD_LOCK: Mutex<()> = Mutex::new(());
    let thread_guard = THREAD_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    (lock_file(bpffs), thread_guard)
}

/// Locks bpffs against other processes. `None` if the lock is still held after [`LOCK_TIMEOUT`], or
/// bpffs cannot be opened.
fn lock_file(bpffs: &Path) -> Option<File> {
    let directory = File::open(bpffs).ok()?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while directory.try_lock().is_err() {
        // With the default mount mode, any user can open a bpffs and hold its lock indefinitely.
        if Instant::now() > deadline {
            tracing::warn!(
                bpffs = %bpffs.display(),
                "another process holds the bpffs lock; continuing without it"
            );
            return None;
        }
        thread::sleep(LOCK_POLL_INTERVAL);
    }
    Some(directory)
}

/// Renames pin directories to match the current interface names and removes duplicates. Otherwise
/// the old program would keep running alongside the new one, with different settings.
///
/// # Errors
/// If listing fails or the pins for `interface_to_attach` cannot be moved. Failures on other
/// interfaces are only logged.
pub(super) fn move_pins_to_current_names(
    bpffs: &Path,
    interface_to_attach: &str,
) -> Result<(), DatapathError> {
    let _lock = lock(bpffs);
    let version = pins::current_version();
    let directories = owners::list_directories(bpffs, &version).map_err(cannot_list(bpffs))?;
    let moves = plan_moves(bpffs, &version, directories);
    apply_moves(moves, interface_to_attach)
}

/// Plans one move for each renamed interface. Any further directory that belongs to the same
/// interface is a duplicate, and is removed immediately.
fn plan_moves(bpffs: &Path, version: &str, directories: Vec<owners::PinDirectory>) -> Vec<PinMove> {
    let has_current_name = |entry: &owners::PinDirectory| {
        !entry.is_temporary && entry.attached_to.as_ref() == Some(&entry.name)
    };
    let (up_to_date, misnamed): (Vec<_>, Vec<_>) =
        directories.into_iter().partition(has_current_name);

    let mut interfaces_with_pins: BTreeSet<_> =
        up_to_date.into_iter().map(|entry| entry.name).collect();
    let mut moves = Vec::new();
    for entry in misnamed {
        let Some(interface) = entry.attached_to else {
            continue;
        };
        tracing::info!(
            %interface,
            former = entry.name,
            "the interface was renamed after the program was attached"
        );
        let is_first_directory = interfaces_with_pins.insert(interface.clone());
        if is_first_directory {
            let temporary = Pins::temporary_for_rename(bpffs, version, &entry.name);
            moves.push(PinMove {
                from: entry.pins,
                temporary,
                to: Pins::new(bpffs, &interface),
                interface,
            });
        } else if let Err(error) = entry.pins.remove_all() {
            // The duplicate's program keeps running alongside the first program.
            tracing::warn!(%error, %interface, "cannot remove a duplicate program");
        }
    }
    moves
}

/// Attempts every move. Returns an error only for `interface_to_attach`, and logs the others.
fn apply_moves(mut moves: Vec<PinMove>, interface_to_attach: &str) -> Result<(), DatapathError> {
    let destinations: BTreeSet<_> = moves
        .iter()
        .map(|pin_move| pin_move.to.directory().to_owned())
        .collect();
    let mut result = Ok(());
    let mut record_error = |error, interface: &str| {
        if interface == interface_to_attach {
            result = Err(error)
        } else {
            tracing::warn!(%error, %interface, "pins remain under the interface's former name")
        }
    };

    // Renames may form a cycle, so first move aside any directory that is the destination of
    // another move.
    for pin_move in &mut moves {
        if destinations.contains(pin_move.from.directory()) {
            match move_pins(&pin_move.from, &pin_move.temporary) {
                Ok(_) => pin_move.from.clone_from(&pin_move.temporary),
                Err(error) => record_error(error, &pin_move.interface),
            }
        }
    }
    for pin_move in &moves {
        if let Err(error) = move_pins(&pin_move.from, &pin_move.to) {
            record_error(error, &pin_move.interface);
        }
    }
    result
}

/// Does the work of [`rename`]. The caller must hold the [`lock`].
fn move_pins(from: &Pins, to: &Pins) -> Result<bool, DatapathError> {
    let source = from.directory();
    let destination = to.directory();
    let destination_is_attached =
        || links::open_ingress(to).is_some_and(|link| link.interface_index.is_some());
    if source.exists() && destination.exists() && !destination_is_attached() {
        to.remove_all()?;
    }
    match fs::rename(source, destination) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(cannot(format!(
            "move the pins {} to {} to match their interface's new name (detach both, and \
             attach again)",
            source.display(),
            destination.display()
        ))(error)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn lock_timeout_does_not_apply_between_threads() {
        let bpffs = tempfile::tempdir().unwrap();
        let (sender, receiver) = mpsc::channel();
        thread::scope(|scope| {
            let _held_lock = lock(bpffs.path());
            scope.spawn(|| {
                let (file_lock, _thread_lock) = lock(bpffs.path());
                sender.send(file_lock.is_some())
            });
            assert!(receiver.recv_timeout(LOCK_TIMEOUT * 3 / 2).is_err());
        });
        // The second thread waited longer than the timeout, and still got the file lock.
        assert_eq!(receiver.try_recv(), Ok(true));
    }
}
