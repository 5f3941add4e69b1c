//! Generates the test cluster's credentials and configuration files, which each machine sees under
//! `/run/cluster`.

use std::{
    fmt::Write as _,
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use anyhow::{Context as _, Result};
use serde_json::json;

use super::{network::API_SERVER, node::Node};
use crate::certificates::{Authority, Key, Validity};

const CNI: &str = include_str!("cni.sh");

// File modes.
const WORLD_READABLE: u32 = 0o644;
const OWNER_ONLY: u32 = 0o600;
const EXECUTABLE: u32 = 0o755;

/// Clears the previous cluster's logs and home directory, then writes new credentials and
/// configuration.
pub(super) fn write(directory: &Path, nodes: &[Node]) -> Result<()> {
    for name in ["cni", "home", "logs"] {
        let subdirectory = directory.join(name);
        let _ = fs::remove_dir_all(&subdirectory);
        fs::create_dir(&subdirectory)
            .with_context(|| format!("cannot create {}", subdirectory.display()))?;
    }
    let write = |name: &str, mode: u32, text: &str| {
        let file = directory.join(name);
        let mut options = OpenOptions::new();
        options.create(true).write(true).truncate(true).mode(mode);
        options
            .open(&file)
            .and_then(|mut handle| handle.write_all(text.as_bytes()))
            .with_context(|| format!("cannot write {}", file.display()))
    };

    let authority = Authority::new("lab")?;
    let names = format!("IP:{API_SERVER}");
    let server = authority.issue(
        "server",
        "kubernetes",
        Some(&names),
        Key::RsaPkcs1,
        Validity::Valid,
    )?;
    write(
        "authority.pem",
        WORLD_READABLE,
        &fs::read_to_string(authority.certificate())?,
    )?;
    write(
        "server.pem",
        WORLD_READABLE,
        &fs::read_to_string(&server.certificate)?,
    )?;
    write(
        "server.key",
        OWNER_ONLY,
        &fs::read_to_string(&server.private_key)?,
    )?;
    let token = uuid::Uuid::new_v4();
    write(
        "tokens.csv",
        OWNER_ONLY,
        &format!("{token},admin,admin,system:masters\n"),
    )?;
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "lab",
        "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "admin"}}],
        "clusters": [{"name": "lab", "cluster": {
            "server": format!("https://{API_SERVER}"), "certificate-authority": "authority.pem",
        }}],
        "users": [{"name": "admin", "user": {"token": token.to_string()}}],
    });
    write("kubeconfig", OWNER_ONLY, &format!("{kubeconfig:#}\n"))?;

    let mut hosts = "127.0.0.1 localhost control\n".to_owned();
    for node in nodes {
        writeln!(hosts, "{} {}", node.management_ip, node.name)?;
    }
    write("hosts", WORLD_READABLE, &hosts)?;
    write(
        "containerd.toml",
        WORLD_READABLE,
        include_str!("containerd.toml"),
    )?;
    write("kubelet.yaml", WORLD_READABLE, include_str!("kubelet.yaml"))?;
    let network = json!({"cniVersion": "0.3.1", "name": "lab", "type": "lab"});
    write("cni/lab.conf", WORLD_READABLE, &network.to_string())?;
    write("cni/lab", EXECUTABLE, CNI)?;
    write("cni/loopback", EXECUTABLE, CNI)
}
