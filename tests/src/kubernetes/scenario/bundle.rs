//! Checks that bundles collected by the kubectl plugin can be read without access to the cluster,
//! and produce the same output as the live nodes.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{
    context::StepContext,
    faults::{DUPLICATE_IP, with_duplicate_address},
};
use crate::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    kubernetes::{node::Node, shape::POD, user::CommandOutput, wait::retry_until},
    lab::GATEWAY_IPV4,
};

/// Script that runs `neighsteer "$@"` on the bundle `$0` as `nobody`, with no access to the
/// network, `/run` or the lab directories.
const RUN_ISOLATED: &str = r#"exec 3<"$(command -v neighsteer)" 4<"$0"
    for dir in /run /tmp; do mount -t tmpfs tmpfs $dir; done
    cd /tmp
    cat <&3 >neighsteer
    cat <&4 >bundle.tar.gz
    chmod 755 neighsteer bundle.tar.gz
    exec setpriv --reuid 65534 --regid 65534 --clear-groups env -i ./neighsteer "$@" --from bundle.tar.gz"#;
/// JSON fields that change over time, including the incident description (`what`).
const VOLATILE_FIELDS: [&str; 5] = ["age_ms", "changed_ms", "figures", "last_ms", "what"];

pub(super) fn compare_offline_with_live(context: &StepContext) -> Result<()> {
    let why_command = format!(
        "why {}/{} {GATEWAY_IPV4} --passive",
        POD.namespace, POD.name
    );
    let last_node = context.cluster.last_node()?;
    let host_name_prefix = "case";
    with_duplicate_address(context, host_name_prefix, |announce_duplicate_ip| {
        // Retry, since a row may change between collecting the bundle and querying the live node.
        retry_until(
            "the bundles and the live nodes to give the same output",
            || {
                announce_duplicate_ip()?;
                let incidents = context.run_plugin("incidents")?.expect_exit(EXIT_FAULT)?;
                incidents.expect_output(&[&DUPLICATE_IP.to_string()])?;
                context.cluster.user.run("rm -rf ~/offline-bundles")?;
                context
                    .run_plugin("bundle ~/offline-bundles")?
                    .expect_exit(EXIT_OK)?;
                for node in &context.cluster.nodes {
                    announce_duplicate_ip()?;
                    for (command, code) in [
                        ("incidents", EXIT_FAULT),
                        ("topology", EXIT_OK),
                        ("audit", EXIT_OK),
                        ("bindings --all", EXIT_OK),
                    ] {
                        compare(context, node, command, code)?;
                    }
                }
                compare(context, last_node, &why_command, EXIT_OK)
            },
        )
    })
}

/// Runs `command` on the live node and on its bundle. Both must exit with `code` and print the
/// same output.
fn compare(context: &StepContext, node: &Node, command: &str, code: i32) -> Result<()> {
    let name = &node.name;
    let command = format!("{command} --output json");
    let comparable_json = |result: CommandOutput| result.expect_exit(code)?.json().map(normalise);
    let live = comparable_json(context.run_on_node(node, &command)?)?;
    let line = format!(
        "unshare --mount --net sh -ec '{RUN_ISOLATED}' ~/offline-bundles/{name}.tar.gz {command}"
    );
    let recorded = comparable_json(context.cluster.user.run_unchecked(&line)?)?;
    ensure!(
        live == recorded,
        "`{command}` differs between {name} and its bundle\nlive: {live}\nbundle: {recorded}"
    );
    Ok(())
}

/// Normalises the parts that are expected to differ: times, running counts and the reason for
/// skipping a probe.
fn normalise(output: Value) -> Value {
    match output {
        Value::Object(fields) => {
            // The `wire` part of `why` is the probe, which a bundle cannot send.
            let is_wire = fields.get("part").is_some_and(|part| part == "wire");
            let may_differ =
                |name: &str| VOLATILE_FIELDS.contains(&name) || (is_wire && name == "advice");
            fields
                .into_iter()
                .filter(|(name, _)| !may_differ(name))
                .map(|(name, value)| (name, normalise(value)))
                .collect()
        }
        Value::Array(values) => values.into_iter().map(normalise).collect(),
        Value::String(text) => text
            .replace("this is a bundle", "--passive was specified")
            .into(),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn comparison_ignores_age_but_not_mac_or_advice() {
        let output = |age: u8, mac: &str, advice: &str| {
            normalise(json!({"open": [{"age_ms": age, "mac": mac, "advice": advice}]}))
        };
        assert_eq!(output(1, "a", "x"), output(2, "a", "x"));
        assert_ne!(output(1, "a", "x"), output(1, "b", "x"));
        assert_ne!(output(1, "a", "x"), output(1, "a", "y"));
    }
}
