//! Tests that `kubectl neighsteer` can parse the output of a real agent. A mock API server forwards
//! exec and port-forward requests to a lab node.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpStream},
    sync::Arc,
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    apiserver::{Cluster, Permission},
    exit_code::{EXIT_FAULT, EXIT_OK},
    frames::arp_announcement,
    lab::{FlowSet, Lab, wait_until},
    plugin::Plugin,
};
use serde_json::json;

use crate::rig::Rig;

const DISPUTED_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 9);
const TIMEOUT: Duration = Duration::from_secs(120);

const HTTP: &str = "127.0.0.1:9477";

/// Returns the plugin, connected to a mock cluster whose two nodes share the lab's agent. The user
/// may reach the agent only through `subresource`.
fn plugin_for(rig: &Arc<Rig>, subresource: &str) -> Plugin {
    let rig = Arc::clone(rig);
    let port_forward_rig = Arc::clone(&rig);
    let mut cluster = Cluster::new(move |_, argv| {
        // Lab pods do not have Kubernetes names, so substitute the network name.
        let argv: Vec<_> = argv[1..]
            .iter()
            .map(|&word| if word == "shop/web" { "default" } else { word })
            .collect();
        let mut command = rig.lab.neighsteer(&argv).unwrap();
        command.envs(rig.lab.shell_environment());
        command.env("NEIGHSTEER_BPFFS", rig.bpffs());
        command.output().unwrap().into()
    });
    // Handle port-forward requests by relaying them to the agent.
    cluster.port_forward_handler = Arc::new(move |_, port, request| {
        let request = request.replace("shop%2Fweb", "default");
        port_forward_rig
            .lab
            .node_netns()
            .enter(|| {
                let mut agent = TcpStream::connect(("127.0.0.1", port))?;
                let mut response = String::new();
                agent.write_all(request.as_bytes())?;
                agent.read_to_string(&mut response).map(|_| response)
            })
            .unwrap()
            .ok()
    });
    let permissions = [
        ("list", "pods"),
        ("get", "pods"),
        ("get", subresource),
        ("create", subresource),
    ];
    cluster.permissions = Some(Vec::from(permissions.map(|(verb, resource)| Permission {
        namespace: None,
        verb: verb.to_owned(),
        resource: resource.to_owned(),
    })));

    for node in ["node-1", "node-2"] {
        cluster.add_agent(node, |pod| {
            let settings = format!("http = \"{HTTP}\"");
            pod["metadata"]["annotations"] = json!({"neighsteer/settings": settings});
        });
    }
    let pod = json!({"metadata": {"name": "web"}, "spec": {"nodeName": "node-1"}});
    cluster.add("/api/v1/namespaces/shop/pods", pod);
    Plugin::new(cluster)
}

#[test]
fn plugin_commands_work_with_real_agent() {
    let rig = Arc::new(Rig::new(
        Lab::builder().meter(false).udns(2).pods_on_networks([0]),
    ));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let _agent = rig.agent(&["--datapath=xdp", "--http", HTTP]);
    let plugin = plugin_for(&rig, "pods/exec");
    // A viewer may not run commands in pods, and reads the agent through its HTTP port instead.
    let viewer = plugin_for(&rig, "pods/portforward");

    // Repeats `setup` and the command until the exit code and output are as expected.
    let expect_while_repeating = |setup: &dyn Fn(), arguments: &str, code, expected: &[&str]| {
        wait_until(TIMEOUT, arguments, || {
            setup();
            let outcome = plugin.run(arguments);
            outcome.check(code, expected).map(|()| {
                println!("{}{}", outcome.stdout, outcome.stderr);
                outcome
            })
        })
        .unwrap()
    };

    let expect_output = |arguments: &str, code, expected: &[&str]| {
        let no_setup = || {};
        expect_while_repeating(&no_setup, arguments, code, expected)
    };

    // The expected strings are parts of table rows, with runs of spaces collapsed. A row of `check`
    // starts with the node, its bridge and its number of networks. "nothing" means that no action
    // is recommended.
    expect_output("check", EXIT_OK, &["node-1 br-ex 3 ", " nothing "]);
    let status = expect_output("status -o json", EXIT_OK, &[]).json();
    assert_eq!(status["nodes"]["node-2"]["state"], "observing");
    expect_output(
        "why shop/web 172.18.0.1",
        EXIT_OK,
        &["node-2: ok from the network default: 172.18.0.1 answers from"],
    );
    expect_output(
        "why shop/web 172.18.0.77",
        EXIT_FAULT,
        &["also fails on 1 of 1 other node"],
    );

    expect_output("doctor", EXIT_OK, &["NODE CHECKS ERRORS WARNINGS"]);
    expect_output(
        "audit",
        EXIT_OK,
        &["only observe:\n node-1, node-2: br-ex: "],
    );
    expect_output("pause --node node-1", EXIT_OK, &["node-1: ", "paused"]);
    expect_output("resume --node node-1", EXIT_OK, &["node-1: "]);

    let expect_as_viewer = |arguments: &str, code, expected: &[&str]| {
        wait_until(TIMEOUT, arguments, || {
            viewer.run(arguments).check(code, expected)
        })
        .unwrap();
    };

    // The columns are STATE, INCIDENTS and PROBLEMS.
    expect_as_viewer("status", EXIT_OK, &["observing 0 0"]);
    expect_as_viewer("neighbors 172.18.0.1", EXIT_OK, &["same MAC: 2 of 2 nodes"]);
    let expected_texts = [
        "ok route",
        "--passive was specified",
        "permission to create pods/exec",
        "node-2: ",
    ];
    expect_as_viewer(
        "why shop/web 172.18.0.1 --passive",
        EXIT_OK,
        &expected_texts,
    );

    let send_conflicting_claims = || {
        let claims: Vec<_> = (0..30)
            .map(|number| arp_announcement(Mac([0x52, 0, 0, 0, 0, number % 2]), DISPUTED_IP))
            .collect();
        let pace = Duration::from_millis(100);
        rig.lab.send_from_outside(&claims, pace).unwrap();
    };
    expect_while_repeating(
        &send_conflicting_claims,
        "incidents",
        EXIT_FAULT,
        &["on 2 of 2 nodes: br-ex: ", "(address-disputed, began"],
    );

    let claimants = ["duplicate: claimed by 52:00:00:00:00:00, 52:00:00:00:00:01"];
    expect_while_repeating(
        &send_conflicting_claims,
        "neighbors 52:00:00:00:00:01",
        EXIT_FAULT,
        &claimants,
    );
    let viewer_output = viewer.run("neighbors 52:00:00:00:00:01");
    assert!(
        viewer_output.stdout.contains("172.18.0.9 on br-ex is at "),
        "{viewer_output:?}"
    );

    let viewer_output = viewer.run("incidents --all");
    assert!(
        viewer_output.stdout.contains("(address-disputed, "),
        "{viewer_output:?}"
    );
    plugin
        .run("bundle case --request-timeout 5m")
        .expect(EXIT_OK, &["saved 2 nodes"]);
    let bundle_status = plugin
        .run("status --from case/node-1.tar.gz -o json")
        .json();
    let mut nodes = bundle_status["nodes"].as_object().unwrap().values();
    assert_eq!(nodes.next().unwrap()["are_problems_known"], true);
    assert!(plugin.folder.path().join("case/node-1.tar.gz").is_file());

    // OVN is released in March and September, as YY.03 and YY.09.
    let version = status["nodes"]["node-1"]["ovn_version"].as_str();
    assert!(
        version.is_some_and(|version| version.contains(".03.") || version.contains(".09.")),
        "{status}"
    );
}
