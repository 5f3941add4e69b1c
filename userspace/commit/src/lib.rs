//! A macro that returns the git commit from which a program is built.
//!
//! A build script would make cargo rebuild a package's library after each commit. With a macro,
//! cargo rebuilds only the `main.rs` that calls it.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use proc_macro::TokenStream;

/// The commit hash if this tree was exported by `git archive`, otherwise a placeholder.
const ARCHIVED: &str = include_str!("../archived");
/// How many hex digits of the hash are shown.
const DIGITS: usize = 12;

/// Expands to the short commit hash as an `Option<&'static str>`, or `None` if the source tree is
/// neither a clone nor a `git archive` export. Uncommitted changes are ignored. Only works for
/// packages directly under `userspace/`.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let root = package.join("../..");
    let head = git(&root, &["rev-parse", "HEAD"]).unwrap_or_default();
    let hash = abbreviate_hash(ARCHIVED).or(abbreviate_hash(&head));
    // Including these files makes Cargo rebuild when they change. They don't end up in the binary.
    let includes: String = head_files(&root)
        .map(|file| format!("const _: &[u8] = include_bytes!({file:?});"))
        .collect();
    let code = format!("{{ {includes} {hash:?} }}");
    code.parse().unwrap_or_default()
}

fn abbreviate_hash(hash: &str) -> Option<&str> {
    let short = hash.get(..DIGITS)?;
    if short.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        Some(short)
    } else {
        None
    }
}

/// Returns the git metadata files that change on commit or checkout.
fn head_files(root: &Path) -> impl Iterator<Item = String> {
    let branch = git(root, &["symbolic-ref", "HEAD"]);
    // A packed branch has no file, but the reflog still grows.
    ["HEAD", "logs/HEAD"]
        .map(str::to_owned)
        .into_iter()
        .chain(branch)
        .filter_map(|name| git(root, &["rev-parse", "--git-path", &name]))
        .map(|file| root.join(file))
        .filter(|file| file.is_file())
        .filter_map(|file| file.into_os_string().into_string().ok())
}

/// Runs git and returns its output, but only if `root` is a repository root. This avoids picking up
/// an unrelated repository that the sources were unpacked into.
fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    if !root.join(".git").exists() {
        return None;
    }
    let output = Command::new("git")
        .current_dir(root)
        .args(arguments)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
