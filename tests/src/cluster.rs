//! Runs a local Raft cluster of ovsdb-server processes, with helpers for finding and changing the
//! leader.

use std::{path::Path, time::Duration};

use neighsteer_ovsdb::remote::Remote;

use crate::{
    database::{DatabaseError, DatabaseServer},
    lab::{LabError, wait_until},
};

/// Time allowed for the members to reach consensus, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A clustered database. Its members are killed on drop.
#[derive(Debug)]
pub struct Cluster {
    database: String,
    /// The members, in the order in which they joined.
    pub members: Vec<DatabaseServer>,
}

impl Cluster {
    /// Starts `size` servers with an empty database and waits until they have all joined the
    /// cluster.
    ///
    /// # Errors
    /// If a tool is missing or fails.
    pub fn start(
        schema: impl AsRef<Path>,
        database: &str,
        size: usize,
    ) -> Result<Self, DatabaseError> {
        let schema = schema.as_ref();
        let first = DatabaseServer::builder(schema).clustered().start()?;
        let mut cluster = Self {
            database: database.to_owned(),
            members: vec![first],
        };
        for _ in 1..size {
            let joining = DatabaseServer::builder(schema).joining(&cluster.members[0], database);
            cluster.members.push(joining.start()?);
            let last = cluster.members.len() - 1;
            cluster.wait_for_status(last, |status| status.contains("Status: cluster member"))?;
        }
        Ok(cluster)
    }

    /// Waits until a member's `cluster/status` output satisfies `predicate`.
    ///
    /// # Errors
    /// On a timeout.
    pub fn wait_for_status(
        &self,
        member: usize,
        predicate: impl Fn(&str) -> bool,
    ) -> Result<(), DatabaseError> {
        let what = format_args!("member {member} of the cluster to reach the expected status");
        wait_until(TIMEOUT, what, || match self.status(member) {
            Ok(status) if predicate(&status) => Ok(()),
            Ok(status) => Err(status),
            Err(error) => Err(error.to_string()),
        })
        .map_err(tool_failed)
    }

    fn status(&self, member: usize) -> Result<String, DatabaseError> {
        self.members[member].control(&["cluster/status", &self.database])
    }

    /// Waits for a leader, and returns its index.
    ///
    /// # Errors
    /// If no leader is elected in time.
    pub fn leader(&self) -> Result<usize, DatabaseError> {
        wait_until(TIMEOUT, "a leader", || {
            (0..self.members.len())
                .find(|member| {
                    self.status(*member)
                        .is_ok_and(|status| status.contains("Role: leader"))
                })
                .ok_or("no member is the leader")
        })
        .map_err(tool_failed)
    }

    /// Returns the index of a member that is not the leader.
    ///
    /// # Errors
    /// If no leader is elected in time.
    pub fn follower(&self) -> Result<usize, DatabaseError> {
        Ok(if self.leader()? == 0 { 1 } else { 0 })
    }

    /// Transfers leadership, as a leader does before writing a snapshot. Returns the indices of the
    /// old and new leaders.
    ///
    /// # Errors
    /// If the transfer times out.
    pub fn transfer_leadership(&self) -> Result<(usize, usize), DatabaseError> {
        let old_leader = self.leader()?;
        self.members[old_leader].control(&["cluster/failure-test", "transfer-leadership"])?;
        self.wait_for_status(old_leader, |status| !status.contains("Role: leader"))?;
        Ok((old_leader, self.leader()?))
    }

    /// Makes this member the leader.
    ///
    /// # Errors
    /// If an election times out, or a server does not restart.
    pub fn make_leader(&mut self, member: usize) -> Result<(), DatabaseError> {
        loop {
            if self.leader()? == member {
                return Ok(());
            }
            let (_, new_leader) = self.transfer_leadership()?;
            if new_leader == member {
                return Ok(());
            }
            // A transfer always picks the same successor, so force an election, which any member
            // can win.
            let leader = self.leader()?;
            if leader != member {
                self.members[leader].kill()?;
                // Wait for the remaining members to elect a new leader.
                self.leader()?;
                self.members[leader].start_again()?;
            }
        }
    }

    /// Returns the socket address of every member.
    #[must_use]
    pub fn remotes(&self) -> Vec<Remote> {
        self.members.iter().map(DatabaseServer::remote).collect()
    }
}

fn tool_failed(error: LabError) -> DatabaseError {
    DatabaseError::Tool {
        tool: "ovsdb-server",
        message: error.to_string(),
    }
}
