//! Locks that allow one agent for each node and for each switch. Only the agent's user can open the lock
//! files: another user could lock them, and keep the agent from starting.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, Read as _, Seek as _, Write as _},
    os::unix::fs::{
        DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
    },
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg, OFlag},
    unistd::geteuid,
};

use crate::plain_file;

/// The name of the lock file in a state directory.
const LOCK: &str = "agent.lock";
/// The directory of the switches' lock files. It does not depend on the state directory.
const SWITCH_LOCKS: &str = "/run/neighsteer";

/// Why a lock could not be taken.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another agent holds the lock.
    #[error("another agent runs on this node (pid {holder}): it holds {path}; stop that one first", path = .path.display())]
    Held {
        /// The lock file.
        path: PathBuf,
        /// The holder's pid from the lock file, or `unknown`.
        holder: String,
    },
    /// The lock file cannot be created or locked.
    #[error("cannot lock {path}: {source}; is its file system writable for this user (root may), and not full?", path = .path.display())]
    Io {
        /// The lock file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// Whether `error` means that the file system is full, or this user's quota is exceeded.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}

/// The agent's file locks. They are released when this is dropped, or when the process ends in any way.
#[derive(Debug)]
pub struct NodeLock(#[expect(dead_code, reason = "open files hold the locks")] Vec<Flock<File>>);

impl NodeLock {
    /// Locks `directory`, which is made if it is missing. Also locks the switch with this run directory: two
    /// agents with different state directories could still write to one switch.
    ///
    /// # Errors
    /// If another process holds either lock, or `directory` cannot be locked. An I/O error on the switch's lock is only
    /// logged.
    pub fn acquire(directory: &Path, ovs_run_directory: Option<&Path>) -> Result<Self, LockError> {
        Self::acquire_in(Path::new(SWITCH_LOCKS), directory, ovs_run_directory)
    }

    fn acquire_in(
        switches: &Path,
        directory: &Path,
        ovs: Option<&Path>,
    ) -> Result<Self, LockError> {
        let mut locks = vec![try_lock_file(directory, LOCK)?];
        if let Some(name) = ovs.and_then(switch_name) {
            match try_lock_file(switches, &name) {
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

/// The lock file of a switch, by the inode of its run directory: a pod may see it under another path.
fn switch_name(ovs_run_directory: &Path) -> Option<String> {
    let metadata = fs::metadata(ovs_run_directory).ok()?;
    let device = metadata.dev();
    let inode = metadata.ino();
    let name = format!("switch-{device}-{inode}.lock");
    if metadata.is_dir() { Some(name) } else { None }
}

/// The path of a switch's lock file in `SWITCH_LOCKS`, named after the device and inode of `ovs_run_directory`;
/// `None` if that is not a directory.
#[must_use]
pub fn switch_lock(ovs_run_directory: &Path) -> Option<PathBuf> {
    Some(Path::new(SWITCH_LOCKS).join(switch_name(ovs_run_directory)?))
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
        "the node has removed {}, which is mounted here: restart the agent to mount the new directory",
        ovs_run_directory.display()
    );
    Ok(())
}

/// Locks the file `name` in `directory` without waiting, and writes this process's PID into it.
fn try_lock_file(directory: &Path, name: &str) -> Result<Flock<File>, LockError> {
    let path = directory.join(name);
    let refused = |source| LockError::Io {
        path: path.clone(),
        source,
    };
    let file = open(directory, &path).map_err(refused)?;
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
                "unknown".clone_into(&mut holder);
            }
            Err(LockError::Held { path, holder })
        }
        Err((_, errno)) => Err(refused(errno.into())),
    }
}

/// Opens a lock file that only this user can open, and makes the file and its directory if they are missing.
pub(crate) fn open(directory: &Path, path: &Path) -> io::Result<File> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700).create(directory)?;
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        // The file is written to, so follow no symlink, and do not block on a FIFO.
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

/// The pid in the lock file of a directory. The process may have ended since.
#[must_use]
pub fn holder_in(directory: &Path) -> Option<u32> {
    let path = directory.join(LOCK);
    plain_file::read_text(&path, 64).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A state directory, a switch's run directory, and where switches are locked.
    fn directories() -> [tempfile::TempDir; 3] {
        [(); 3].map(|()| tempfile::tempdir().unwrap())
    }

    #[test]
    fn the_second_agent_is_refused_with_the_pid_of_the_first() {
        let [state, switch, switches] = directories();
        let other = tempfile::tempdir().unwrap();
        let acquire =
            |state: &Path, switch| NodeLock::acquire_in(switches.path(), state, Some(switch));
        let refused = |state, switch| {
            let error = acquire(state, switch).unwrap_err().to_string();
            let own_pid = format!("pid {}", std::process::id());
            assert!(error.contains(&own_pid), "{error}");
        };
        let first = acquire(state.path(), switch.path()).unwrap();
        refused(state.path(), other.path());
        refused(other.path(), switch.path());
        drop(first);
        acquire(state.path(), switch.path()).unwrap();
    }

    #[test]
    fn no_lock_can_be_opened_by_other_users() {
        let [state, switch, switches] = directories();
        let _lock =
            NodeLock::acquire_in(switches.path(), state.path(), Some(switch.path())).unwrap();
        let mut files = 0;
        for directory in [&state, &switches] {
            for entry in fs::read_dir(directory.path()).unwrap() {
                let metadata = entry.unwrap().metadata().unwrap();
                assert_eq!(metadata.mode() & 0o7777, 0o600);
                files += 1;
            }
        }
        assert_eq!(files, 2);
    }

    #[test]
    fn a_lock_on_a_directory_does_not_block_the_agent() {
        let [state, switch, switches] = directories();
        let held =
            [&state, &switch, &switches].map(|directory| File::open(directory.path()).unwrap());
        for directory in &held {
            directory.try_lock().unwrap();
        }
        let acquire = || NodeLock::acquire_in(switches.path(), state.path(), Some(switch.path()));
        for _ in 0..2 {
            let lock = acquire().unwrap();
            assert!(matches!(acquire(), Err(LockError::Held { .. })));
            drop(lock);
        }
    }

    #[test]
    fn a_fifo_or_symlink_is_not_mistaken_for_a_held_lock() {
        let [state, switch, switches] = directories();
        let acquire = || NodeLock::acquire_in(switches.path(), state.path(), Some(switch.path()));
        let path = state.path().join(LOCK);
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
    fn a_directory_that_cannot_be_made_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let below = file.path().join("below");
        let error = NodeLock::acquire(&below, None).unwrap_err();
        assert!(matches!(error, LockError::Io { .. }));
    }
}
