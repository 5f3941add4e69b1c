//! Prints a bridge's ports and flows, then streams changes until interrupted:
//!
//! ```text
//! cargo run -p neighsteer-openflow --example watch_bridge -- /var/run/openvswitch br0
//! ```

use neighsteer_openflow::switch::Switch;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [run_directory, bridge] = arguments.as_slice() else {
        return Err("usage: watch_bridge RUN_DIRECTORY BRIDGE".into());
    };
    let switch = Switch::new(run_directory);
    let (ports, mut port_events) = switch.watch_ports(bridge).await?;
    for port in ports {
        let flood = if port.no_flood { ", no flood" } else { "" };
        println!("port {}: {}{flood}", port.ofport, port.name);
    }
    let (flows, mut flow_events) = switch.watch_flows(bridge, &[]).await?;
    for flow in flows {
        println!("{flow}");
    }
    loop {
        tokio::select! {
            event = port_events.next() => println!("{:?}", event?),
            event = flow_events.next() => println!("{:?}", event?),
        }
    }
}
