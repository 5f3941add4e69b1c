//! Copies the documentation into the packages and image, since messages and alerts refer to it.

use std::path::Path;

use crate::{files, links::citations::REPOSITORY};

/// Copies `docs/` and the changelog into `to`.
pub(super) fn copy(repo_root: &Path, to: &Path) -> anyhow::Result<()> {
    copy_folder(&repo_root.join("docs"), to, "../")?;
    // The changelog ends up next to the pages, so its links lose their `docs/` prefix.
    let changelog = files::read(&repo_root.join("CHANGELOG.md"))?;
    files::write(&to.join("CHANGELOG.md"), changelog.replace("](docs/", "]("))
}

/// Copies pages recursively, rewriting links outside `docs/` as URLs. `root_prefix` is the relative
/// path from `from` to the repository root.
fn copy_folder(from: &Path, to: &Path, root_prefix: &str) -> anyhow::Result<()> {
    for entry in files::list(from) {
        let destination = to.join(files::name(&entry));
        if entry.is_dir() {
            copy_folder(&entry, &destination, &format!("../{root_prefix}"))?;
        } else if entry.extension().is_some_and(|extension| extension == "md") {
            let link_to_root = format!("]({root_prefix}");
            let link_to_url = format!("]({REPOSITORY}");
            files::write(
                &destination,
                files::read(&entry)?.replace(&link_to_root, &link_to_url),
            )?;
        } else {
            files::write(&destination, files::read_bytes(&entry)?)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{links::markdown::relative_links, workspace::Workspace};

    fn dead_links(dir: &Path) -> Vec<String> {
        let mut dead = Vec::new();
        for entry in files::list(dir) {
            if entry.is_dir() {
                dead.extend(dead_links(&entry));
            } else if entry.extension().is_some_and(|extension| extension == "md") {
                let text = files::read(&entry).unwrap();
                let is_dead = |link: &String| !dir.join(link.split('#').next().unwrap()).exists();
                dead.extend(relative_links(&text).filter(is_dead));
            }
        }
        dead
    }

    #[test]
    fn packaged_docs_have_no_dead_links() {
        let dir = tempfile::tempdir().unwrap();
        let docs = dir.path().join("doc/neighsteer");
        copy(&Workspace::discover().unwrap().root, &docs).unwrap();
        assert!(docs.join("troubleshooting.md").exists() && docs.join("CHANGELOG.md").exists());
        assert_eq!(dead_links(&docs), Vec::<String>::new());
    }
}
