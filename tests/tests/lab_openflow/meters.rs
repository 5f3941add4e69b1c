//! Tests the reader that polls meters on one connection.

use neighsteer_openflow::meter_reader::MeterReader;

use crate::{BRIDGE, Ovs, client};

#[tokio::test]
async fn meter_reader_sees_changes_and_survives_a_new_bridge() {
    let ovs = Ovs::start();
    let (switch, mut reader) = (client(&ovs), MeterReader::default());
    assert!(reader.read(&switch, BRIDGE).await.unwrap().is_empty());
    ovs.ofctl(&["add-meter"], &["meter=7,pktps,band=type=drop,rate=5"]);
    assert_eq!(reader.read(&switch, BRIDGE).await.unwrap().len(), 1);

    // Deleting the bridge closes the reader's connection.
    ovs.vsctl(&["del-br", BRIDGE]);
    ovs.add_bridge();
    assert!(reader.read(&switch, BRIDGE).await.unwrap().is_empty());
}
