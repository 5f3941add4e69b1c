//! Tests how the client behaves when the server's disk fills up. Requires root.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
};

use neighsteer_ovsdb::{
    error::TransactError,
    wire::{operation::Operation, outcome::ErrorKind},
};
use neighsteer_tests::database::DatabaseServer;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;

use crate::{
    peer::{Peer, next_tunnel_key, southbound_options},
    writer::{self, Writer},
};

/// A 4 MiB tmpfs mount.
struct SmallDisk {
    directory: TempDir,
}

impl SmallDisk {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        mount(
            Some("tmpfs"),
            directory.path(),
            Some("tmpfs"),
            MsFlags::empty(),
            Some("size=4m"),
        )
        .unwrap();
        Self { directory }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn filler(&self) -> PathBuf {
        self.path().join("filler")
    }

    fn fill(&self) {
        let mut file = File::create(self.filler()).unwrap();
        while file.write_all(&[0; 4096]).is_ok() {}
    }

    fn free_up_space(&self) {
        fs::remove_file(self.filler()).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a server may still be using the file system.
        let _best_effort = umount2(self.path(), MntFlags::MNT_DETACH);
    }
}

#[tokio::test]
async fn full_disk_rejects_writes_without_losing_commits() {
    let disk = SmallDisk::new();
    let mut server = DatabaseServer::builder(DatabaseServer::SOUTHBOUND)
        .data(disk.path())
        .start()
        .unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
    writer.wait_for_commits().await;
    disk.fill();

    // The database file may still have room in its last page, so keep inserting until a commit
    // fails.
    let error = loop {
        let insert = Operation::insert("Datapath_Binding").set("tunnel_key", next_tunnel_key());
        if let Err(error) = peer.client.transact(&[insert.into()]).await {
            break error;
        }
    };
    assert!(error.changed_nothing(), "{error:?}");

    let TransactError::Aborted(aborted) = error else {
        panic!("{error:?}");
    };
    let (_, cause) = aborted.cause().unwrap();
    assert_eq!(cause.kind, ErrorKind::InputOutput);

    disk.free_up_space();
    writer.wait_for_commits().await;
    let outcomes = writer.stop().await;
    writer::assert_consistent(&mut peer, &outcomes, southbound_options(&server)).await;

    // The committed rows also survive a restart.
    server.kill().unwrap();
    server.start_again().unwrap();
    writer::assert_consistent(&mut peer, &outcomes, southbound_options(&server)).await;
}
