//! An image in the layout of OCI, which podman, containerd and docker load: the agent and the libraries that it was
//! linked with. No registry has a part in it.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::{
    agent::Agent,
    contents::DOCS,
    host_files::{self, HostFile},
    notices, sbom,
};
use crate::{exec, files, workspace::Package};

const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const PROGRAM: &str = "usr/bin/neighsteer";
const ENTRYPOINT: &str = "/usr/bin/neighsteer";
const NSSWITCH: &str = "etc/nsswitch.conf";
/// Every node pulls the image.
const MAX_IMAGE_BYTES: u64 = 25_000_000;

/// Writes the image. `package` has the agent without debug information.
pub(super) fn write(
    agent: &Agent,
    package: &Path,
    folder: &Path,
    to: &Path,
    crates: &[Package],
) -> anyhow::Result<()> {
    files::remove(folder)?;
    let root = folder.join("root");
    files::make_folder(&root.join("usr/bin"))?;
    files::copy(&package.join(PROGRAM), &root.join(PROGRAM))?;
    let libraries = add_libraries(agent, &root)?;
    files::make_folder(&root.join("usr/share/doc"))?;
    files::copy_folder(&package.join(DOCS), &root.join(DOCS))?;
    let notices = root.join(DOCS).join(notices::NAME);
    files::write(
        &notices,
        files::read(&notices)? + &host_files::licences(&libraries)?,
    )?;
    let mut components = Vec::from_iter(crates.iter().map(sbom::component));
    components.extend(host_files::components(&libraries)?);
    files::write(&root.join(sbom::PATH), sbom::document(&components)?)?;
    check_sbom(&root)?;
    if agent.architecture == "amd64" {
        starts(&root)?;
    }

    let name = format!("neighsteer:{}", env!("CARGO_PKG_VERSION"));
    archive(folder, &name, agent.architecture, &[ENTRYPOINT], to)?;
    let size = fs::metadata(to)?.len();
    ensure!(
        size <= MAX_IMAGE_BYTES,
        "the image has {size} bytes, and may have {MAX_IMAGE_BYTES}"
    );
    Ok(())
}

/// Writes an image of any build of the agent for this machine, without documentation and SBOM.
pub(crate) fn write_bare(
    binary: &Path,
    name: &str,
    folder: &Path,
    to: &Path,
) -> anyhow::Result<()> {
    let (agent, root) = (Agent::own(binary.to_owned()), folder.join("root"));
    files::remove(folder)?;
    files::copy_stripped(agent.strip, binary, &root.join(PROGRAM))?;
    add_libraries(&agent, &root)?;
    archive(folder, name, agent.architecture, &[ENTRYPOINT], to)
}

/// Makes an image of the files in `folder/root`.
pub(crate) fn archive(
    folder: &Path,
    name: &str,
    architecture: &str,
    entrypoint: &[&str],
    to: &Path,
) -> anyhow::Result<()> {
    let (root, layout) = (folder.join("root"), folder.join("layout"));
    let blobs = layout.join("blobs/sha256");
    files::make_folder(&blobs)?;
    let tar = folder.join("layer.tar");
    pack(&root, &tar)?;
    let unpacked = files::sha256(&tar)?;
    exec::stdout(Command::new("gzip").args(["-6", "-n", "-f"]).arg(&tar))?;
    let layer = blob(&blobs, LAYER, &fs::read(folder.join("layer.tar.gz"))?)?;
    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": { "Entrypoint": entrypoint, "Env": ["PATH=/usr/bin"] },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{unpacked}")] },
    });
    let config = blob(&blobs, CONFIG, config.to_string().as_bytes())?;
    let manifest = json!({
        "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer],
    });
    let mut manifest = blob(&blobs, MANIFEST, manifest.to_string().as_bytes())?;
    let annotations = json!({
        "org.opencontainers.image.ref.name": name,
        "io.containerd.image.name": format!("docker.io/library/{name}"),
    });
    if let Some(manifest) = manifest.as_object_mut() {
        manifest.insert("annotations".to_owned(), annotations);
    }
    let index = json!({ "schemaVersion": 2, "manifests": [manifest] });
    files::write(&layout.join("index.json"), index.to_string())?;
    let version = r#"{"imageLayoutVersion":"1.0.0"}"#;
    files::write(&layout.join("oci-layout"), version)?;
    pack(&layout, to)
}

/// Copies what the agent needs to start and to resolve names.
fn add_libraries(agent: &Agent, root: &Path) -> anyhow::Result<Vec<HostFile>> {
    let libraries = libraries(agent)?;
    for library in &libraries {
        files::copy_stripped(agent.strip, &library.from, &root.join(&library.to))?;
    }
    files::write(&root.join(NSSWITCH), "hosts: files dns\n")?;
    Ok(libraries)
}

/// The libraries that the image takes from the build host.
fn libraries(agent: &Agent) -> anyhow::Result<Vec<HostFile>> {
    let libraries = needed(&agent.binary)?.into_iter().map(|name| {
        // The loader's path is in the program itself.
        let folder = match (name.starts_with("ld-linux"), agent.architecture) {
            (true, "amd64") => "lib64",
            (true, _) => "lib",
            (false, _) => "usr/lib",
        };
        HostFile {
            from: agent.libraries.join(&name),
            to: Path::new(folder).join(name),
        }
    });
    Ok(libraries.collect())
}

/// Every file of the image is ours, or its SBOM names the file's package.
fn check_sbom(root: &Path) -> anyhow::Result<()> {
    let sbom = files::read(&root.join(sbom::PATH))?;
    let mut find = Command::new("find");
    find.arg(root).args(["!", "-type", "d", "-printf", "%P\\n"]);
    for file in exec::stdout(&mut find)?.lines() {
        let is_ours = [PROGRAM, NSSWITCH].contains(&file) || file.starts_with(DOCS);
        ensure!(
            is_ours || sbom.contains(&format!(r#""location": "/{file}""#)),
            "the image has /{file}, but its SBOM names no package for it"
        );
    }
    Ok(())
}

/// The libraries of a program, and its dynamic loader.
fn needed(binary: &Path) -> anyhow::Result<Vec<String>> {
    let read = exec::stdout(Command::new("readelf").args(["-d", "-l"]).arg(binary))?;
    let names = read.lines().filter_map(|line| {
        let (_, rest) = line
            .split_once("(NEEDED)")
            .or_else(|| line.split_once("program interpreter:"))?;
        let name = rest.trim_end_matches(']').rsplit(['[', '/', ' ']).next()?;
        Some(name.to_owned())
    });
    let mut names: Vec<String> = names.collect();
    names.sort();
    names.dedup();
    ensure!(!names.is_empty(), "{} is no program", binary.display());
    Ok(names)
}

/// Runs the agent in a root that has only the files of the image.
fn starts(root: &Path) -> anyhow::Result<()> {
    let mut enter = Command::new("unshare");
    enter
        .args(["--user", "--map-root-user", "--root"])
        .arg(root);
    let output = exec::stdout(enter.args(["/usr/bin/neighsteer", "version"]));
    output
        .map(drop)
        .context("the agent does not start in its image")
}

/// Packs a folder into a tar file. Equal files give equal bytes.
fn pack(folder: &Path, to: &Path) -> anyhow::Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--mtime=@0"]);
    tar.args(["--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg("-cf").arg(to).arg("-C").arg(folder).arg(".");
    exec::stdout(&mut tar).map(drop)
}

/// Stores content under its digest, and returns its OCI descriptor.
fn blob(blobs: &Path, kind: &str, content: &[u8]) -> anyhow::Result<Value> {
    let file = blobs.join("next");
    files::write(&file, content)?;
    let digest = files::sha256(&file)?;
    files::rename(&file, &blobs.join(&digest))?;
    Ok(json!({ "mediaType": kind, "digest": format!("sha256:{digest}"), "size": content.len() }))
}
