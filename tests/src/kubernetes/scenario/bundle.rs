//! Checks that bundles collected by the kubectl plugin can be read without access to the cluster,
//! and produce the same output as the live nodes.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{
    faults::{DUPLICATE, with_duplicate},
    scene::Scene,
};
use crate::{
    kubernetes::{node::Node, shape::POD, user::CommandOutput, wait::until},
    lab::GATEWAY_IPV4,
};

/// Script that runs `neighsteer "$@"` on the bundle `$0` as `nobody`, with no access to the
/// network, `/run` or the lab directories.
const RUN_ISOLATED: &str = r#"exec 3<"$(command -v neighsteer)" 4<"$0"
    for place in /run /tmp; do mount -t tmpfs laptop $place; done
    cd /tmp
    cat <&3 >neighsteer
    cat <&4 >case.tar.gz
    chmod 755 neighsteer case.tar.gz
    exec setpriv --reuid 65534 --regid 65534 --clear-groups env -i ./neighsteer "$@" --from case.tar.gz"#;
/// JSON fields that change over time, including the incident description (`what`).
const VOLATILE_FIELDS: [&str; 5] = ["age_ms", "changed_ms", "figures", "last_ms", "what"];

pub(super) fn read_elsewhere(scene: &Scene) -> Result<()> {
    let why = format!(
        "why {}/{} {GATEWAY_IPV4} --passive",
        POD.namespace, POD.name
    );
    let last = scene.cluster.last()?;
    with_duplicate(scene, "case", |announce| {
        // Retry, since a row may change between collecting the bundle and querying the live node.
        until("the same answers from bundles and nodes", || {
            announce()?;
            let incidents = scene.plugin("incidents")?.expect_exit(1)?;
            incidents.expect_output(&[&DUPLICATE.to_string()])?;
            scene.cluster.user.run("rm -rf ~/case")?;
            scene.plugin("bundle ~/case")?.expect_exit(0)?;
            for node in &scene.cluster.nodes {
                announce()?;
                for (command, code) in [
                    ("incidents", 1),
                    ("topology", 0),
                    ("audit", 0),
                    ("bindings --all", 0),
                ] {
                    compare(scene, node, command, code)?;
                }
            }
            compare(scene, last, &why, 0)
        })
    })
}

fn compare(scene: &Scene, node: &Node, command: &str, code: i32) -> Result<()> {
    let name = &node.name;
    let command = format!("{command} --output json");
    let output = |result: CommandOutput| result.expect_exit(code)?.json().map(normalise);
    let live = output(scene.on_node(node, &command)?)?;
    let line =
        format!("unshare --mount --net sh -ec '{RUN_ISOLATED}' ~/case/{name}.tar.gz {command}");
    let recorded = output(scene.cluster.user.attempt(&line)?)?;
    ensure!(
        live == recorded,
        "`{command}` on {name}: {live}\nfrom its bundle: {recorded}"
    );
    Ok(())
}

/// Normalises the parts that are expected to differ: times, running counts and the reason for
/// skipping a probe.
fn normalise(output: Value) -> Value {
    match output {
        Value::Object(fields) => {
            let is_wire = fields.get("part").is_some_and(|part| part == "wire");
            let differs =
                |name: &str| VOLATILE_FIELDS.contains(&name) || (is_wire && name == "advice");
            fields
                .into_iter()
                .filter(|(name, _)| !differs(name))
                .map(|(name, value)| (name, normalise(value)))
                .collect()
        }
        Value::Array(values) => values.into_iter().map(normalise).collect(),
        Value::String(text) => text
            .replace("this is a bundle", "--passive is given")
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
