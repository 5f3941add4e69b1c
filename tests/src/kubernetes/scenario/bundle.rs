//! The plugin saves every node's bundle, and a user without any access to a node reads them.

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

/// Runs `neighsteer "$@"` on the bundle `$0` as `nobody`, without a network, `/run`, or the labs' directories.
const RUN_ISOLATED: &str = r#"exec 3<"$(command -v neighsteer)" 4<"$0"
    for place in /run /tmp; do mount -t tmpfs laptop $place; done
    cd /tmp
    cat <&3 >neighsteer
    cat <&4 >case.tar.gz
    chmod 755 neighsteer case.tar.gz
    exec setpriv --reuid 65534 --regid 65534 --clear-groups env -i ./neighsteer "$@" --from case.tar.gz"#;
/// The JSON fields that change from one second to the next, an incident's text among them.
const VOLATILE_FIELDS: [&str; 5] = ["age_ms", "changed_ms", "figures", "last_ms", "what"];

pub(super) fn read_elsewhere(scene: &Scene) -> Result<()> {
    let why = format!("why {}/{} {GATEWAY_IPV4} --passive", POD.0, POD.1);
    let last = scene.cluster.last()?;
    with_duplicate(scene, "case", |announce| {
        // A row may change between the recording and the live answer.
        until("the same answers from bundles and nodes", || {
            announce()?;
            let incidents = scene.plugin("incidents")?.ending_with(1)?;
            incidents.printing(&[&DUPLICATE.to_string()])?;
            scene.cluster.user.run("rm -rf ~/case")?;
            scene.plugin("bundle ~/case")?.ending_with(0)?;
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
    let answer = |ran: CommandOutput| ran.ending_with(code)?.json().map(comparable);
    let live = answer(scene.on_node(node, &command)?)?;
    let line =
        format!("unshare --mount --net sh -ec '{RUN_ISOLATED}' ~/case/{name}.tar.gz {command}");
    let recorded = answer(scene.cluster.user.attempt(&line)?)?;
    ensure!(
        live == recorded,
        "`{command}` on {name}: {live}\nfrom its bundle: {recorded}"
    );
    Ok(())
}

/// Removes the parts that differ by design: times, growing counts, and the reason that no probe was sent.
fn comparable(answer: Value) -> Value {
    match answer {
        Value::Object(fields) => {
            let is_wire = fields.get("part").is_some_and(|part| part == "wire");
            let differs =
                |name: &str| VOLATILE_FIELDS.contains(&name) || (is_wire && name == "advice");
            let kept = fields.into_iter().filter(|(name, _)| !differs(name));
            kept.map(|(name, value)| (name, comparable(value)))
                .collect()
        }
        Value::Array(values) => values.into_iter().map(comparable).collect(),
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
    fn answers_may_differ_in_ages_but_not_in_a_mac_or_in_advice_for_an_incident() {
        let answer = |age: u8, mac: &str, advice: &str| {
            comparable(json!({"open": [{"age_ms": age, "mac": mac, "advice": advice}]}))
        };
        assert_eq!(answer(1, "a", "x"), answer(2, "a", "x"));
        assert_ne!(answer(1, "a", "x"), answer(1, "b", "x"));
        assert_ne!(answer(1, "a", "x"), answer(1, "a", "y"));
    }
}
