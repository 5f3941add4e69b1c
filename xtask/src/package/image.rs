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

const CONFIG_MEDIA_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_MEDIA_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const MANIFEST_MEDIA_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const PROGRAM: &str = "usr/bin/neighsteer";
const ENTRYPOINT: &str = "/usr/bin/neighsteer";
const NSSWITCH: &str = "etc/nsswitch.conf";
/// Every node has to pull the image, so cap its size.
const MAX_IMAGE_BYTES: u64 = 25_000_000;

/// Builds the image. The root file system is left in `dir/root` for the Containerfile to copy.
pub(super) fn write(
    workspace: &Workspace,
    agent: &Agent,
    dir: &Path,
    to: &Path,
    crates: &[Package],
) -> anyhow::Result<()> {
    files::remove_dir(dir)?;
    let root = dir.join("root");
    files::copy_stripped(&agent.strip_program(), &agent.binary, &root.join(PROGRAM))?;
    let libraries = add_libraries(agent, &root)?;
    contents::write_documents(workspace, &root, crates)?;

    let notices_path = root.join(DOCS).join(notices::NAME);
    files::write(
        &notices_path,
        files::read(&notices_path)? + &host_files::licences(&libraries)?,
    )?;

    let mut components: Vec<_> = crates.iter().map(sbom::component).collect();
    components.extend(host_files::components(&libraries)?);
    files::write(&root.join(sbom::PATH), sbom::document(&components)?)?;
    check_sbom(&root)?;
    if agent.is_native() {
        check_agent_starts(&root)?;
    }

    let name = format!("neighsteer:{}", env!("CARGO_PKG_VERSION"));
    write_archive(dir, &name, agent.architecture, &[ENTRYPOINT], to)?;
    let size = fs::metadata(to)?.len();
    ensure!(
        size <= MAX_IMAGE_BYTES,
        "the image is {size} bytes, over the limit of {MAX_IMAGE_BYTES}"
    );
    Ok(())
}

/// Builds a minimal image from any native agent binary, omitting the documentation and SBOM.
pub(crate) fn write_minimal(
    binary: &Path,
    name: &str,
    dir: &Path,
    to: &Path,
) -> anyhow::Result<()> {
    let agent = Agent::from_path(binary.to_owned())?;
    let root = dir.join("root");
    files::remove_dir(dir)?;
    files::copy_stripped(&agent.strip_program(), binary, &root.join(PROGRAM))?;
    add_libraries(&agent, &root)?;
    write_archive(dir, name, agent.architecture, &[ENTRYPOINT], to)
}

/// Packs `dir/root` into an image archive.
pub(crate) fn write_archive(
    dir: &Path,
    name: &str,
    architecture: &str,
    entrypoint: &[&str],
    to: &Path,
) -> anyhow::Result<()> {
    let root = dir.join("root");
    let layout = dir.join("layout");
    let blobs = layout.join("blobs/sha256");
    files::create_dir(&blobs)?;
    let tar = dir.join("layer.tar");
    pack(&root, &tar)?;
    // OCI calls the digest of the uncompressed layer its diff ID.
    let diff_id = files::sha256(&tar)?;
    exec::capture(Command::new("gzip").args(["-6", "-n", "-f"]).arg(&tar))?;
    let layer = write_blob(
        &blobs,
        LAYER_MEDIA_TYPE,
        &fs::read(dir.join("layer.tar.gz"))?,
    )?;

    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": { "Entrypoint": entrypoint, "Env": ["PATH=/usr/bin"] },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{diff_id}")] },
    });
    let config = write_blob(&blobs, CONFIG_MEDIA_TYPE, config.to_string().as_bytes())?;

    // Docker reads only this file, unless it keeps its images in containerd.
    let docker_manifest = json!([{ "Config": blob_path(&config), "RepoTags": [name], "Layers": [blob_path(&layer)] }]);
    files::write(&layout.join("manifest.json"), docker_manifest.to_string())?;

    let manifest = json!({
        "schemaVersion": 2, "mediaType": MANIFEST_MEDIA_TYPE, "config": config, "layers": [layer],
    });
    let mut descriptor = write_blob(&blobs, MANIFEST_MEDIA_TYPE, manifest.to_string().as_bytes())?;
    let annotations = json!({
        "org.opencontainers.image.ref.name": name,
        "io.containerd.image.name": format!("docker.io/library/{name}"),
    });
    if let Some(fields) = descriptor.as_object_mut() {
        fields.insert("annotations".to_owned(), annotations);
    }

    let index = json!({ "schemaVersion": 2, "manifests": [descriptor] });
    files::write(&layout.join("index.json"), index.to_string())?;
    let version = r#"{"imageLayoutVersion":"1.0.0"}"#;
    files::write(&layout.join("oci-layout"), version)?;
    pack(&layout, to)
}

/// Adds the files the agent needs for startup and name resolution.
fn add_libraries(agent: &Agent, root: &Path) -> anyhow::Result<Vec<HostFile>> {
    let libraries = host_libraries(agent)?;
    for library in &libraries {
        files::copy_stripped(
            &agent.strip_program(),
            &library.from,
            &root.join(&library.to),
        )?;
    }
    files::write(&root.join(NSSWITCH), "hosts: files dns\n")?;
    Ok(libraries)
}

/// Returns the libraries that the image takes from the build host.
fn host_libraries(agent: &Agent) -> anyhow::Result<Vec<HostFile>> {
    // The loader's path is hard-coded in the binary.
    let loader_dir = if agent.architecture == "amd64" {
        "lib64"
    } else {
        "lib"
    };
    let libraries = needed_libraries(&agent.binary)?.into_iter().map(|name| {
        let is_loader = name.starts_with("ld-linux");
        let dir = if is_loader { loader_dir } else { "usr/lib" };
        HostFile {
            from: agent.library_dir().join(&name),
            to: Path::new(dir).join(name),
        }
    });
    Ok(libraries.collect())
}

/// Checks that the SBOM accounts for every third-party file in the image.
fn check_sbom(root: &Path) -> anyhow::Result<()> {
    let sbom = files::read(&root.join(sbom::PATH))?;
    let mut find = Command::new("find");
    find.arg(root).args(["!", "-type", "d", "-printf", "%P\\n"]);
    for file in exec::capture(&mut find)?.lines() {
        let is_ours = [PROGRAM, NSSWITCH].contains(&file) || file.starts_with(DOCS);
        ensure!(
            is_ours || sbom.contains(&format!(r#""location": "/{file}""#)),
            "the image has /{file}, but its SBOM names no package for it"
        );
    }
    Ok(())
}

/// Returns the shared libraries and dynamic loader that a binary requires.
fn needed_libraries(binary: &Path) -> anyhow::Result<Vec<String>> {
    let headers = exec::capture(Command::new("readelf").args(["-d", "-l"]).arg(binary))?;
    // The lines end in `Shared library: [NAME]` or `program interpreter: /PATH/NAME]`.
    let mut names: Vec<String> = headers
        .lines()
        .filter_map(|line| {
            let (_, rest) = line
                .split_once("(NEEDED)")
                .or_else(|| line.split_once("program interpreter:"))?;
            let name = rest.trim_end_matches(']').rsplit(['[', '/', ' ']).next()?;
            Some(name.to_owned())
        })
        .collect();
    names.sort();
    names.dedup();
    ensure!(
        !names.is_empty(),
        "{} is not a dynamically linked executable",
        binary.display()
    );
    Ok(names)
}

/// Checks that the agent starts when chrooted into the image.
fn check_agent_starts(root: &Path) -> anyhow::Result<()> {
    // Try both methods: container builds forbid user namespaces, and chroot requires root.
    let launchers: [(_, &[_]); 2] = [
        ("chroot", &[]),
        ("unshare", &["--user", "--map-root-user", "--root"]),
    ];
    for (program, options) in launchers {
        let run = |root: &Path, command: &[&str]| {
            exec::capture(Command::new(program).args(options).arg(root).args(command))
        };
        // Use the first method that is permitted on this host.
        if run(Path::new("/"), &["true"]).is_ok() {
            let result = run(root, &[ENTRYPOINT, "version"]).map(drop);
            return result.context("the agent does not start in its image");
        }
    }
    eprintln!(
        "warning: cannot test that the agent starts in its image without chroot or a user namespace"
    );
    Ok(())
}

/// Creates a reproducible tar archive from a directory.
fn pack(dir: &Path, to: &Path) -> anyhow::Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--mtime=@0"]);
    tar.args(["--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg("-cf").arg(to).arg("-C").arg(dir).arg(".");
    exec::capture(&mut tar).map(drop)
}

/// Stores content under its digest, and returns its OCI descriptor.
fn write_blob(blobs: &Path, media_type: &str, content: &[u8]) -> anyhow::Result<Value> {
    // Use a temporary name until the digest is known.
    let file = blobs.join("next");
    files::write(&file, content)?;
    let digest = files::sha256(&file)?;
    files::rename(&file, &blobs.join(&digest))?;
    Ok(
        json!({ "mediaType": media_type, "digest": format!("sha256:{digest}"), "size": content.len() }),
    )
}

/// Returns the archive path for the blob that `descriptor` refers to.
fn blob_path(descriptor: &Value) -> Option<String> {
    let digest = descriptor.get("digest")?.as_str()?;
    Some(format!("blobs/{}", digest.replace(':', "/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_manifest_lists_tag_config_and_layer() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let name = "neighsteer:1.2.3";
        files::write(&dir.join("root/file"), "content").unwrap();
        let tar = dir.join("image.tar");
        write_archive(dir, name, "arm64", &[ENTRYPOINT], &tar).unwrap();
        let run_tar = |verb, path: &str| {
            exec::capture(
                Command::new("tar")
                    .arg(verb)
                    .arg(&tar)
                    .arg(format!("./{path}")),
            )
            .unwrap()
        };
        let read = |path: &str| serde_json::from_str::<Value>(&run_tar("-xOf", path)).unwrap();
        let image = &read("manifest.json")[0];
        assert_eq!(image["RepoTags"], json!([name]));
        assert_eq!(
            read(image["Config"].as_str().unwrap())["architecture"],
            "arm64"
        );
        // Listing the layer fails if the archive lacks it.
        run_tar("-tf", image["Layers"][0].as_str().unwrap());
    }

    #[test]
    fn containerfile_entrypoint_matches_archive() {
        let last_lines = format!("ENV PATH=/usr/bin\nENTRYPOINT [\"{ENTRYPOINT}\"]\n");
        assert!(include_str!("../../../Containerfile").ends_with(&last_lines));
    }
}
