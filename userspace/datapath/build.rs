//! Locates the eBPF object to embed in the binary.

use std::{
    env,
    path::{Path, PathBuf},
};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=NEIGHSTEER_BPF_OBJECT");
    let object = object();
    println!("cargo::rerun-if-changed={}", object.display());
    if object.is_file() {
        println!(
            "cargo::rustc-env=NEIGHSTEER_BPF_OBJECT_FILE={}",
            object.display()
        );
    } else {
        println!(
            "cargo::error={} is missing; `cargo xtask build-ebpf --features log` builds the one that logs",
            object.display()
        );
    }
}

/// Returns `NEIGHSTEER_BPF_OBJECT` if set. Otherwise returns the logging build in `target/bpf` when
/// the `log` feature is enabled, and the checked-in object when it is not.
fn object() -> PathBuf {
    if let Some(path) = env::var_os("NEIGHSTEER_BPF_OBJECT") {
        return PathBuf::from(path);
    }
    let name = if env::var_os("CARGO_FEATURE_LOG").is_some() {
        "target/bpf/neighsteer-log.bpf.o"
    } else {
        "ebpf/objects/neighsteer.bpf.o"
    };
    let package = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default();
    Path::new(&package)
        .ancestors()
        .nth(2)
        .map(Path::to_owned)
        .unwrap_or_default()
        .join(name)
}
