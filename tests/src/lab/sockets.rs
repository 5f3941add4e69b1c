//! Uses ss(8) to find out which Unix sockets a process is connected to.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use super::Lab;
use super::command::run;
use super::error::Result;

/// A connected stream socket, as reported by ss(8).
struct Socket<'a> {
    /// The bound path. Only the server's end has one.
    path: Option<&'a str>,
    inode: &'a str,
    /// The inode of the connection's other end.
    peer_inode: &'a str,
    /// The processes that have the socket open, as `users:(("name",pid=1,fd=3))`.
    processes: &'a str,
}

impl Lab {
    /// Returns the Unix socket paths that `pid` is connected to. The process must be in the node's
    /// namespace.
    ///
    /// # Errors
    /// If ss(8) fails.
    pub fn connections(&self, pid: u32) -> Result<BTreeSet<String>> {
        // List Unix sockets with their processes, without a header or name resolution.
        let arguments = ["-x", "-p", "-H", "-n"];
        // ss only lists one namespace at a time. The agent's end of a connection is in the node's
        // namespace, but the server's end may be outside it.
        let inside = run(self.node_netns().command("ss").args(arguments))?;
        let outside = run(Command::new("ss").args(arguments))?;
        let sockets = || inside.lines().chain(outside.lines()).filter_map(parse);
        let path_by_inode: BTreeMap<&str, &str> = sockets()
            .filter_map(|socket| Some((socket.inode, socket.path?)))
            .collect();
        let pid_field = format!("pid={pid},");
        let server_paths = sockets()
            .filter(|socket| socket.path.is_none() && socket.processes.contains(&pid_field))
            .filter_map(|socket| path_by_inode.get(socket.peer_inode).copied());
        Ok(server_paths.map(ToOwned::to_owned).collect())
    }
}

/// Parses a line such as `u_str ESTAB 0 0 /run/db.sock 123 * 124 users:((…))`.
fn parse(line: &str) -> Option<Socket<'_>> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [kind, _, _, _, path, inode, _, peer_inode, processes @ ..] = fields.as_slice() else {
        return None;
    };
    if *kind != "u_str" {
        return None;
    }
    Some(Socket {
        path: Some(*path).filter(|path| *path != "*"),
        inode,
        peer_inode,
        processes: processes.first().copied().unwrap_or_default(),
    })
}
