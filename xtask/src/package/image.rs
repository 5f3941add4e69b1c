//! Builds an OCI image archive with the agent and its shared libraries, without a registry. podman,
//! containerd and docker can load it.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::{
    agent::Agent,
    contents::{self, DOCS},
    host_files::{self, HostFile},
    notices, sbom,
};
use crate::{
    exec, files,
    workspace::{Package, Workspace},
};

const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const PROGRAM: &str = "usr/bin/neighsteer";
const ENTRYPOINT: &str = "/usr/bin/neighsteer";
const NSSWITCH: &str = "etc/nsswitch.conf";
/// The size limit of the image, which every node has to pull.
const MAX_IMAGE_BYTES: u64 = 25_000_000;

/// Writes the image. Its files stay in `folder/root`, from where the Containerfile copies them.
pub(super) fn write(
    workspace: &Workspace,
    agent: &Agent,
    folder: &Path,
    to: &Path,
    crates: &[Package],
) -> anyhow::Result<()> {
    files::remove(folder)?;
    let root = folder.join("root");
    files::copy_stripped(&agent.strip(), &agent.binary, &root.join(PROGRAM))?;
    let libraries = add_libraries(agent, &root)?;
    contents::documents(workspace, &root, crates)?;
    let notices = root.join(DOCS).join(notices::NAME);
    files::write(
        &notices,
        files::read(&notices)? + &host_files::licences(&libraries)?,
    )?;
    let mut components: Vec<_> = crates.iter().map(sbom::component).collect();
    components.extend(host_files::components(&libraries)?);
    files::write(&root.join(sbom::PATH), sbom::document(&components)?)?;
    check_sbom(&root)?;
    if agent.is_native() {
        check_agent_starts(&root)?;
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
    let agent = Agent::read(binary.to_owned())?;
    let root = folder.join("root");
    files::remove(folder)?;
    files::copy_stripped(&agent.strip(), binary, &root.join(PROGRAM))?;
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
    let root = folder.join("root");
    let layout = folder.join("layout");
    let blobs = layout.join("blobs/sha256");
    files::make_folder(&blobs)?;
    let tar = folder.join("layer.tar");
    pack(&root, &tar)?;
    let diff_id = files::sha256(&tar)?;
    exec::stdout(Command::new("gzip").args(["-6", "-n", "-f"]).arg(&tar))?;
    let layer = blob(&blobs, LAYER, &fs::read(folder.join("layer.tar.gz"))?)?;

    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": { "Entrypoint": entrypoint, "Env": ["PATH=/usr/bin"] },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{diff_id}")] },
    });
    let config = blob(&blobs, CONFIG, config.to_string().as_bytes())?;

    // Docker reads only this file, unless it keeps its images in containerd.
    let docker = json!([{ "Config": blob_path(&config), "RepoTags": [name], "Layers": [blob_path(&layer)] }]);
    files::write(&layout.join("manifest.json"), docker.to_string())?;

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
        files::copy_stripped(&agent.strip(), &library.from, &root.join(&library.to))?;
    }
    files::write(&root.join(NSSWITCH), "hosts: files dns\n")?;
    Ok(libraries)
}

/// Returns the libraries that the image takes from the build host.
fn libraries(agent: &Agent) -> anyhow::Result<Vec<HostFile>> {
    let libraries = needed_libraries(&agent.binary)?.into_iter().map(|name| {
        // The loader's path is in the program itself.
        let folder = match (name.starts_with("ld-linux"), agent.architecture) {
            (true, "amd64") => "lib64",
            (true, _) => "lib",
            (false, _) => "usr/lib",
        };
        HostFile {
            from: agent.libraries().join(&name),
            to: Path::new(folder).join(name),
        }
    });
    Ok(libraries.collect())
}

/// Checks that each file of the image is ours, or belongs to a package in the SBOM.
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

/// Returns the libraries of a program, and its dynamic loader.
fn needed_libraries(binary: &Path) -> anyhow::Result<Vec<String>> {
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
fn check_agent_starts(root: &Path) -> anyhow::Result<()> {
    // Container builds forbid user namespaces, and only root may use chroot.
    let launchers: [(_, &[_]); 2] = [
        ("chroot", &[]),
        ("unshare", &["--user", "--map-root-user", "--root"]),
    ];
    for (program, options) in launchers {
        let run = |root: &Path, command: &[&str]| {
            exec::stdout(Command::new(program).args(options).arg(root).args(command))
        };
        if run(Path::new("/"), &["true"]).is_ok() {
            let started = run(root, &[ENTRYPOINT, "version"]).map(drop);
            return started.context("the agent does not start in its image");
        }
    }
    eprintln!(
        "warning: the agent was not started in its image: that check needs chroot or a user namespace"
    );
    Ok(())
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

/// Returns the path in the archive of a descriptor's blob.
fn blob_path(descriptor: &Value) -> Option<String> {
    let digest = descriptor.get("digest")?.as_str()?;
    Some(format!("blobs/{}", digest.replace(':', "/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_manifest_names_the_tag_and_files_of_the_archive() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let name = "neighsteer:1.2.3";
        files::write(&folder.join("root/file"), "content").unwrap();
        let tar = folder.join("image.tar");
        archive(folder, name, "arm64", &[ENTRYPOINT], &tar).unwrap();
        let member = |verb, path: &str| {
            exec::stdout(
                Command::new("tar")
                    .arg(verb)
                    .arg(&tar)
                    .arg(format!("./{path}")),
            )
            .unwrap()
        };
        let read = |path: &str| serde_json::from_str::<Value>(&member("-xOf", path)).unwrap();
        let image = &read("manifest.json")[0];
        assert_eq!(image["RepoTags"], json!([name]));
        assert_eq!(
            read(image["Config"].as_str().unwrap())["architecture"],
            "arm64"
        );
        member("-tf", image["Layers"][0].as_str().unwrap());
    }

    #[test]
    fn the_containerfile_has_the_archives_entrypoint() {
        let end = format!("ENV PATH=/usr/bin\nENTRYPOINT [\"{ENTRYPOINT}\"]\n");
        assert!(include_str!("../../../Containerfile").ends_with(&end));
    }
}
