//! Parses kubeconfig files, including ones that kubectl accepts but kube rejects.

use std::{collections::BTreeSet, path::Path};

use kube::config::Kubeconfig;
use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;

use crate::error::Error;

/// Parses `text` as a kubeconfig, resolving relative paths against the directory containing `path`.
///
/// # Errors
/// If the text is not YAML, has a value of the wrong type, or has two entries of one name.
pub fn parse(text: &str, path: &Path) -> Result<Kubeconfig, Error> {
    let options = serde_saphyr::options! { duplicate_keys: DuplicateKeyPolicy::LastWins };
    let documents: Vec<Value> =
        serde_saphyr::from_multiple_with_options(text, options).unwrap_or_default();
    // Try the strict parser first, since only its errors include line numbers.
    let strict = Kubeconfig::from_yaml(text);
    let mut kubeconfig = strict.or_else(|error| parse_leniently(&documents).ok_or(error))?;
    documents.iter().try_for_each(validate)?;
    resolve_paths(&mut kubeconfig, path.parent().unwrap_or(path));
    Ok(kubeconfig)
}

/// Refuses what kubectl refuses anywhere in a file, although kube accepts it.
fn validate(document: &Value) -> Result<(), Error> {
    let entries = |list| {
        document
            .get(list)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    let mut skip_verify_values =
        entries("clusters").filter_map(|named| named.pointer("/cluster/insecure-skip-tls-verify"));
    if skip_verify_values.any(Value::is_string) {
        return Err(Error::Setting(
            "insecure-skip-tls-verify is a text: write true or false, without quotes",
        ));
    }
    for (list, error) in [
        ("clusters", "two clusters have the same name: remove one"),
        ("contexts", "two contexts have the same name: remove one"),
        ("users", "two users have the same name: remove one"),
    ] {
        let mut seen = BTreeSet::new();
        let mut names = entries(list).filter_map(|named| named.get("name")?.as_str());
        let has_duplicate = names.any(|name| !seen.insert(name));
        if has_duplicate {
            return Err(Error::Setting(error));
        }
    }
    Ok(())
}

/// Parses with kubectl's more lenient rules: `null` and missing fields are treated as empty, and
/// the last duplicate key wins.
fn parse_leniently(documents: &[Value]) -> Option<Kubeconfig> {
    let [document] = documents else { return None };
    let mut value = document.clone();
    fill_defaults(&mut value, "");
    serde_json::from_value(value).ok()
}

/// Recursively removes `null` fields and an empty `interactiveMode` from `value`, and adds the
/// missing fields that kube requires as `""`. `key` is the name of the field that holds `value`.
fn fill_defaults(value: &mut Value, key: &str) {
    match value {
        Value::Array(items) => {
            for item in items {
                fill_defaults(item, key);
            }
        }
        // Extensions are opaque to us, so leave their fields untouched.
        Value::Object(fields) if key != "extension" => {
            fields.retain(|name, value| {
                let is_unset = value.is_null() || (name == "interactiveMode" && *value == "");
                !is_unset
            });
            let required: &[&str] = match key {
                "clusters" | "contexts" | "users" | "auth-provider" => &["name"],
                "context" => &["cluster"],
                "extensions" => &["name", "extension"],
                _ => &[],
            };
            for name in required {
                fields.entry(*name).or_insert_with(|| "".into());
            }
            for (name, value) in fields {
                fill_defaults(value, name);
            }
        }
        _ => {}
    }
}

/// Resolves relative paths against the kubeconfig's `directory`, as kubectl does.
fn resolve_paths(kubeconfig: &mut Kubeconfig, directory: &Path) {
    let mut paths: Vec<_> = kubeconfig
        .clusters
        .iter_mut()
        .filter_map(|named| named.cluster.as_mut())
        .map(|cluster| &mut cluster.certificate_authority)
        .collect();
    let users = kubeconfig.auth_infos.iter_mut();
    for user in users.filter_map(|named| named.auth_info.as_mut()) {
        paths.extend([
            &mut user.client_certificate,
            &mut user.client_key,
            &mut user.token_file,
        ]);
        // A command without a path separator is looked up in PATH.
        if let Some(exec) = &mut user.exec
            && let Some(command) = &exec.command
            && command.contains(std::path::is_separator)
        {
            paths.push(&mut exec.command);
        }
    }
    for path in paths.into_iter().flatten().filter(|path| !path.is_empty()) {
        *path = directory.join(&*path).to_string_lossy().into_owned();
    }
}
