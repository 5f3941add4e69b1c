//! The documentation in the packages and the image. Messages and alerts cite these pages.

use std::path::Path;

use crate::{files, links::citations::REPOSITORY};

/// Copies `docs/` and the changelog of a clone into one folder.
pub(super) fn copy(clone: &Path, to: &Path) -> anyhow::Result<()> {
    copy_folder(&clone.join("docs"), to, "../")?;
    let changelog = files::read(&clone.join("CHANGELOG.md"))?;
    files::write(&to.join("CHANGELOG.md"), changelog.replace("](docs/", "]("))
}

/// Copies pages recursively. `to_top` is the relative path from `from` to the top of the clone. Links that leave `docs/` become URLs.
fn copy_folder(from: &Path, to: &Path, to_top: &str) -> anyhow::Result<()> {
    for entry in files::list(from) {
        let copy = to.join(files::name(&entry));
        if entry.is_dir() {
            copy_folder(&entry, &copy, &format!("../{to_top}"))?;
        } else if entry.extension().is_some_and(|extension| extension == "md") {
            let outside = format!("]({to_top}");
            let url = format!("]({REPOSITORY}");
            files::write(&copy, files::read(&entry)?.replace(&outside, &url))?;
        } else {
            files::write(&copy, files::read_bytes(&entry)?)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{links::markdown::relative_links, workspace::Workspace};

    fn dead_links(folder: &Path) -> Vec<String> {
        let mut dead = Vec::new();
        for entry in files::list(folder) {
            if entry.is_dir() {
                dead.extend(dead_links(&entry));
            } else if entry.extension().is_some_and(|extension| extension == "md") {
                let text = files::read(&entry).unwrap();
                let is_dead =
                    |link: &String| !folder.join(link.split('#').next().unwrap()).exists();
                dead.extend(relative_links(&text).filter(is_dead));
            }
        }
        dead
    }

    #[test]
    fn every_relative_link_of_the_packaged_pages_leads_to_a_packaged_file() {
        let folder = tempfile::tempdir().unwrap();
        let docs = folder.path().join("doc/neighsteer");
        copy(&Workspace::discover().unwrap().root, &docs).unwrap();
        assert!(docs.join("troubleshooting.md").exists() && docs.join("CHANGELOG.md").exists());
        assert_eq!(dead_links(&docs), [""; 0]);
    }
}
