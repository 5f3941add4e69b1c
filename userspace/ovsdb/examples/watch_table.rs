//! Prints a table's rows, then streams changes until interrupted:
//!
//! ```text
//! cargo run -p neighsteer-ovsdb --example watch_table -- \
//!     unix:/var/run/openvswitch/db.sock Open_vSwitch Interface name ofport
//! ```

use neighsteer_ovsdb::{
    client::Client,
    options::Options,
    pending::Event,
    remote::Remote,
    wire::monitor::{MonitorRequest, TableRequest},
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [remotes, database, table, columns @ ..] = arguments.as_slice() else {
        return Err("usage: watch_table REMOTE[,REMOTE...] DATABASE TABLE [COLUMN...]".into());
    };
    let table = TableRequest::new(table.as_str(), columns.iter().map(String::as_str));
    let options = Options::new(
        Remote::parse_list(remotes)?,
        database.as_str(),
        MonitorRequest::new().table(table),
    );
    let (_client, mut monitor, driver) = Client::connect(options);
    tokio::spawn(driver.run());
    while let Some(event) = monitor.next().await {
        let changes = match event {
            Event::Synced(batch) | Event::Changes(batch) => batch.changes,
            Event::Disconnected { error } => {
                eprintln!("{error}");
                continue;
            }
        };
        for change in changes {
            match change.new {
                None => println!("{} is gone", change.uuid),
                Some(row) => {
                    let columns = row
                        .iter()
                        .map(|(name, value)| {
                            Ok(format!(" {name}={}", serde_json::to_string(value)?))
                        })
                        .collect::<Result<String, serde_json::Error>>()?;
                    println!("{}{columns}", change.uuid);
                }
            }
        }
    }
    Ok(())
}
