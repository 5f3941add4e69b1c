//! Tests for loading a kubeconfig and reporting errors without leaking secrets.

use std::{fs, path::Path};

use tempfile::TempDir;

use super::super::{SourceConfig, start};
use crate::error::with_causes;

fn write_kubeconfig(directory: &Path, config_yaml: &str) -> SourceConfig {
    let path = directory.join("kubeconfig");
    fs::write(&path, config_yaml).unwrap();
    SourceConfig::Kubernetes {
        kubeconfig: Some(path),
        context: None,
    }
}

#[test]
fn config_without_server_is_rejected() {
    let directory = TempDir::new().unwrap();
    let missing = SourceConfig::Kubernetes {
        kubeconfig: Some(directory.path().join("none")),
        context: None,
    };
    let error = with_causes(&start(missing).unwrap_err());
    assert!(
        error.contains("none") && error.contains("No such file"),
        "{error}"
    );
    for config_yaml in [
        "",
        "}",
        "current-context: a",
        "apiVersion: v1\nkind: Config",
    ] {
        let error = start(write_kubeconfig(directory.path(), config_yaml))
            .unwrap_err()
            .to_string();
        assert!(
            error.ends_with("does not specify a usable API server"),
            "{error}"
        );
    }
}

#[test]
fn context_must_exist_in_kubeconfig() {
    let directory = TempDir::new().unwrap();
    let config_yaml = "apiVersion: v1\nkind: Config\ncurrent-context: a\n\
        clusters: [{name: c, cluster: {server: 'https://127.0.0.1:1'}}]\n\
        contexts: [{name: a, context: {cluster: c, user: u}}]\nusers: []\n";
    let SourceConfig::Kubernetes { kubeconfig, .. } =
        write_kubeconfig(directory.path(), config_yaml)
    else {
        panic!("expected a Kubernetes source");
    };
    let unknown_context = SourceConfig::Kubernetes {
        kubeconfig,
        context: Some("staging".to_owned()),
    };
    let error = with_causes(&start(unknown_context).unwrap_err());
    assert!(error.contains("staging"), "{error}");
    let without_kubeconfig = SourceConfig::Kubernetes {
        kubeconfig: None,
        context: Some("staging".to_owned()),
    };
    let error = start(without_kubeconfig).unwrap_err().to_string();
    assert_eq!(error, "context \"staging\" was given without a kubeconfig");
}

#[test]
fn kubeconfig_is_required_outside_pod() {
    let config = SourceConfig::Kubernetes {
        kubeconfig: None,
        context: None,
    };
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        println!("SKIPPED: this is a pod");
        return;
    }
    let error = with_causes(&start(config).unwrap_err());
    assert!(error.contains("not a pod"), "{error}");
}

/// Builds a kubeconfig with the given cluster and user settings. The tests never connect to its
/// server.
fn config_yaml(cluster: &str, user: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
         clusters: [{{name: c, cluster: {{server: 'https://u:made-up-secret@127.0.0.1:1', {cluster}}}}}]\n\
         contexts: [{{name: c, context: {{cluster: c, user: u}}}}]\nusers:\n- name: u\n  user:\n    {user}\n"
    )
}

fn client_factory(directory: &Path, bytes: &[u8]) -> super::ClientFactory {
    let path = directory.join("kubeconfig");
    fs::write(&path, bytes).unwrap();
    super::ClientFactory::new(Some(path), None).unwrap()
}

#[tokio::test]
async fn errors_never_leak_kubeconfig_contents() {
    let directory = TempDir::new().unwrap();
    let config_with_user = |user| config_yaml("insecure-skip-tls-verify: true", user);
    let token = "token: made-up-secret";
    let config_with_plugin = |script| {
        let exec = format!(
            "{{apiVersion: v1, command: sh, args: [-c, '{script}'], interactiveMode: Never}}"
        );
        config_yaml("insecure-skip-tls-verify: true", &format!("exec: {exec}"))
    };
    for (config_yaml, cause) in [
        (
            config_with_user("token: made-up-secret\n\tusername: x"),
            "at line 9, column",
        ),
        (
            config_with_user("exec: made-up-secret"),
            "at line 9, column",
        ),
        (
            config_with_user("tokenFile: made-up-secret"),
            "cannot read the token file: No such file",
        ),
        (
            config_with_user("token: \"made-up\\0secret\""),
            "not allowed in an HTTP header",
        ),
        (
            config_yaml("insecure-skip-tls-verify: made-up-secret", token),
            "at line 4, column",
        ),
        (
            config_yaml("certificate-authority-data: made-up-secret", token),
            "not valid base64",
        ),
        (
            config_yaml("certificate-authority: made-up-secret", token),
            "No such file",
        ),
        (
            config_yaml("proxy-url: 'ftp://u:made-up-secret@127.0.0.1:1'", token),
            "proxy's protocol",
        ),
        (
            config_with_user(token).replace("context: c", "context: made-up-secret"),
            "not among its contexts",
        ),
        (
            config_with_plugin("echo made-up-secret; exit 3"),
            "plugin failed (exit status: 3)",
        ),
        (
            config_with_plugin("echo made-up-secret"),
            "no usable credentials",
        ),
    ] {
        let error = client_factory(directory.path(), config_yaml.as_bytes())
            .client()
            .err()
            .unwrap_or_else(|| panic!("this kubeconfig should be rejected: {config_yaml}"));
        let line = with_causes(&error);
        assert!(
            line.contains(cause) && !line.contains('\n'),
            "{cause}: {line}"
        );
        assert!(
            !format!("{line} {error:?}").contains("made-up"),
            "{error:?}"
        );
    }
}

#[test]
fn utf16_kubeconfig_yields_url_without_password() {
    let directory = TempDir::new().unwrap();
    let config_yaml = format!(
        "\u{feff}{}",
        config_yaml("", "token: t").replace('\n', "\r\n")
    );
    let bytes: Vec<u8> = config_yaml
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let url = client_factory(directory.path(), &bytes).url().unwrap();
    assert_eq!(url, "https://127.0.0.1:1/");
}
