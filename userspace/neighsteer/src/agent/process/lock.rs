//! File locks that ensure only one agent runs per node and per switch. The lock files are private
//! to the agent's user, so other users cannot block startup by holding them.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, Read as _, Seek as _, Write as _},
    os::unix::fs::{
        DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
    },
    path::{Path, PathBuf},
};

use neighsteer_common::plain_file;
use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg, OFlag},
    unistd::geteuid,
};

/// The name of the lock file in a state directory.
const LOCK_FILE_NAME: &str = "agent.lock";
/// Directory for per-switch lock files. It is the same regardless of the state directory.
const SWITCH_LOCKS: &str = "/run/neighsteer";

/// Why a lock could not be taken.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LockError {
    /// Another agent holds the lock.
    #[error(
        "another agent is running on this node (pid {holder}) and holds {path}; stop it first",
        path = .path.display()
    )]
    Held {
        /// The lock file.
        path: PathBuf,
        /// The holder's pid from the lock file, or `unknown`.
        holder: String,
    },
    /// The lock file cannot be created or locked.
    #[error(
        "cannot lock {path}: {source}; check that the file system is not full and is writable by \
         this user, or try running as root",
        path = .path.display()
    )]
    Io {
        /// The lock file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Whether `error` means that the file system is full, or this user's quota is exceeded.
#[must_use]
pub(crate) fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}

/// The agent's file locks. They are released on drop or when the process exits for any reason.
#[derive(Debug)]
pub(crate) struct NodeLock(
    #[expect(dead_code, reason = "open files hold the locks")] Vec<Flock<File>>,
);

impl NodeLock {
    /// Locks `directory`, creating it if necessary. Also locks the switch at `ovs_run_directory`,
    /// since two agents with different state directories could otherwise write to the same switch.
    ///
    /// # Errors
    /// If another process holds either lock, or `directory` cannot be locked. An I/O error on the
    /// switch's lock is only logged.
    pub(crate) fn acquire(
        directory: &Path,
        ovs_run_directory: Option<&Path>,
    ) -> Result<Self, LockError> {
        Self::acquire_in(Path::new(SWITCH_LOCKS), directory, ovs_run_directory)
    }

    fn acquire_in(
        switch_locks: &Path,
        directory: &Path,
        ovs_run_directory: Option<&Path>,
    ) -> Result<Self, LockError> {
        let mut locks = vec![try_lock_file(directory, LOCK_FILE_NAME)?];
        if let Some(name) = ovs_run_directory.and_then(switch_lock_name) {
            match try_lock_file(switch_locks, &name) {
                Ok(switch) => locks.push(switch),
                Err(error @ LockError::Held { .. }) => return Err(error),
                // The mirror's database lock still keeps a second agent from writing rows.
                Err(error) => {
                    tracing::debug!(%error, "cannot lock the switch; a second agent with another state directory could start");
                }
            }
        }
        Ok(Self(locks))
    }
}

/// Returns the lock file name for a switch. It is derived from the run directory's inode because a
/// pod may mount that directory at a different path.
fn switch_lock_name(ovs_run_directory: &Path) -> Option<String> {
    let metadata = fs::metadata(ovs_run_directory).ok()?;
    let device = metadata.dev();
    let inode = metadata.ino();
    let name = format!("switch-{device}-{inode}.lock");
    if metadata.is_dir() { Some(name) } else { None }
}

/// The path of a switch's lock file in `SWITCH_LOCKS`, named after the device and inode of
/// `ovs_run_directory`; `None` if that is not a directory.
#[must_use]
pub fn switch_lock(ovs_run_directory: &Path) -> Option<PathBuf> {
    Some(Path::new(SWITCH_LOCKS).join(switch_lock_name(ovs_run_directory)?))
}

/// Checks that the switch's run directory has not been deleted. A container keeps its mount of a
/// deleted directory, and only a new container sees the replacement.
///
/// # Errors
/// If the directory has been deleted.
pub(crate) fn ensure_not_deleted(ovs_run_directory: &Path) -> anyhow::Result<()> {
    let is_removed = fs::metadata(ovs_run_directory).is_ok_and(|metadata| metadata.nlink() == 0);
    anyhow::ensure!(
        !is_removed,
        "the mounted directory {} was deleted on the node: restart the agent to mount the new \
         directory",
        ovs_run_directory.display()
    );
    Ok(())
}

/// Locks the file `name` in `directory` without waiting, and writes this process's PID into it.
fn try_lock_file(directory: &Path, name: &str) -> Result<Flock<File>, LockError> {
    let path = directory.join(name);
    let io_error = |source| LockError::Io {
        path: path.clone(),
        source,
    };
    let file = open(directory, &path).map_err(io_error)?;
    match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(mut file) => {
            if let Err(error) = write_pid(&mut file) {
                tracing::debug!(path = %path.display(), %error, "cannot write the PID to the lock file");
            }
            Ok(file)
        }
        Err((mut file, Errno::EAGAIN)) => {
            let mut holder = String::new();
            if file.read_to_string(&mut holder).is_err() || holder.is_empty() {
                holder = String::from("unknown");
            }
            Err(LockError::Held { path, holder })
        }
        Err((_, errno)) => Err(io_error(errno.into())),
    }
}

/// Opens a lock file with owner-only permissions, creating the file and its directory if necessary.
pub(crate) fn open(directory: &Path, path: &Path) -> io::Result<File> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        // We write to this file, so don't follow symlinks or block on a FIFO.
        .custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits())
        .open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.uid() != geteuid().as_raw() {
        return Err(io::Error::other(
            "it is not a regular file owned by this user",
        ));
    }
    file.set_permissions(Permissions::from_mode(0o600))?;
    Ok(file)
}

fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    write!(file, "{}", std::process::id())
}

/// Returns the PID recorded in `directory`'s lock file. That process may have since exited.
#[must_use]
pub fn holder_in(directory: &Path) -> Option<u32> {
    let path = directory.join(LOCK_FILE_NAME);
    let max_bytes = 64;
    plain_file::read_text(&path, max_bytes)
        .ok()?
        .trim()
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the state directory, the switch run directory and the switch lock directory, in that
    /// order.
    fn directories() -> [tempfile::TempDir; 3] {
        let create = || tempfile::tempdir().unwrap();
        [create(), create(), create()]
    }

    #[test]
    fn lock_conflict_reports_holder_pid() {
        let [state, switch, switch_locks] = directories();
        let other = tempfile::tempdir().unwrap();
        let acquire =
            |state: &Path, switch| NodeLock::acquire_in(switch_locks.path(), state, Some(switch));
        let assert_conflict = |state, switch| {
            let error = acquire(state, switch).unwrap_err().to_string();
            let own_pid = format!("pid {}", std::process::id());
            assert!(error.contains(&own_pid), "{error}");
        };
        let first = acquire(state.path(), switch.path()).unwrap();
        assert_conflict(state.path(), other.path());
        assert_conflict(other.path(), switch.path());
        drop(first);
        acquire(state.path(), switch.path()).unwrap();
    }

    #[test]
    fn lock_files_are_owner_only() {
        let [state, switch, switch_locks] = directories();
        let _lock =
            NodeLock::acquire_in(switch_locks.path(), state.path(), Some(switch.path())).unwrap();
        let mut files = 0;
        for directory in [&state, &switch_locks] {
            for entry in fs::read_dir(directory.path()).unwrap() {
                let metadata = entry.unwrap().metadata().unwrap();
                assert_eq!(metadata.mode() & 0o7777, 0o600);
                files += 1;
            }
        }
        assert_eq!(files, 2);
    }

    #[test]
    fn directory_lock_does_not_block_agent() {
        let [state, switch, switch_locks] = directories();
        let held =
            [&state, &switch, &switch_locks].map(|directory| File::open(directory.path()).unwrap());
        for directory in &held {
            directory.try_lock().unwrap();
        }
        let acquire =
            || NodeLock::acquire_in(switch_locks.path(), state.path(), Some(switch.path()));
        // The second round checks that the lock can be taken again after its release.
        for _ in 0..2 {
            let lock = acquire().unwrap();
            assert!(matches!(acquire(), Err(LockError::Held { .. })));
            drop(lock);
        }
    }

    #[test]
    fn fifo_or_symlink_is_not_mistaken_for_held_lock() {
        let [state, switch, switch_locks] = directories();
        let acquire =
            || NodeLock::acquire_in(switch_locks.path(), state.path(), Some(switch.path()));
        let path = state.path().join(LOCK_FILE_NAME);
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let error = acquire().unwrap_err().to_string();
        assert!(
            error.contains("not a regular file owned by this user"),
            "{error}"
        );
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(state.path().join("elsewhere"), &path).unwrap();
        assert!(matches!(acquire(), Err(LockError::Io { .. })));
        fs::remove_file(&path).unwrap();
        acquire().unwrap();
    }

    #[test]
    fn directory_creation_failure_is_io_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let nested_path = file.path().join("below");
        let error = NodeLock::acquire(&nested_path, None).unwrap_err();
        assert!(matches!(error, LockError::Io { .. }));
    }
}
