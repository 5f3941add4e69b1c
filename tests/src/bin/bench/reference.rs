//! A baseline mirror that uses the same algorithm as recent OVN-Kubernetes code. It runs as a
//! separate process.
//!
//! It monitors the entire `MAC_Binding` and `Port_Binding` tables, and copies each binding that the
//! source learns to all followers in a single transaction. One worker handles new neighbours and
//! MAC changes while another refreshes rows before they expire. It reuses neighsteer's database
//! client so that only the algorithm differs.
//!
//! The source is the default network's gateway router, and the followers are those of the UDNs.

use std::{
    collections::{BTreeMap, VecDeque},
    future::pending,
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use neighsteer_ovn::mirroring::mirror::{COLUMNS as MAC_BINDING_COLUMNS, TABLE as MAC_BINDING};
use neighsteer_ovsdb::{
    cache::Change,
    client::Client,
    error::TransactError,
    options::Options,
    pending::Event,
    remote::Remote,
    value::Uuid,
    wire::{
        condition::{Clause, Function},
        monitor::{MonitorRequest, TableRequest},
        operation::Operation,
        outcome::OperationResult,
    },
};
use neighsteer_tests::{
    lab::{Lab, Network, wait_until},
    southbound::now,
};
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, task::JoinHandle};

/// Subcommand that the benchmark binary uses to re-execute itself as this mirror.
pub(crate) const COMMAND: &str = "reference-mirror";
const PORT_BINDING: &str = "Port_Binding";
/// Timeout for writing all follower rows.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs the mirror until stdin is closed
#[derive(clap::Parser)]
pub(crate) struct Args {
    #[arg(long)]
    southbound: Remote,
    /// The source's logical port
    #[arg(long)]
    source: String,
    /// The MAC binding age threshold, in seconds
    #[arg(long)]
    age: u32,
}

/// The mirror's response to each line on its standard input.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Status {
    /// Rows written so far.
    written: u64,
    /// Whether all rows are written.
    is_idle: bool,
}

/// The running mirror process, which is killed on drop.
pub(crate) struct Reference {
    process: Child,
}

impl Reference {
    /// Starts the mirror. The bridge must have OVN-Kubernetes' own steering flows.
    pub(crate) fn start(lab: &Lab, age_threshold_secs: u32) -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("cannot find the benchmark executable")?;
        let child = Command::new(program)
            .arg(COMMAND)
            .args(["--southbound", &lab.southbound_remote()])
            .args(["--source", &Network::DEFAULT.external_port()])
            .args(["--age", &age_threshold_secs.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start the reference mirror")?;
        let mut reference = Self { process: child };
        // The first response arrives only once the mirror has read the database.
        reference.status()?;
        Ok(reference)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Requests the mirror's status.
    fn status(&mut self) -> anyhow::Result<Status> {
        let input = self.process.stdin.as_mut().context("stdin is not piped")?;
        let output = self
            .process
            .stdout
            .as_mut()
            .context("stdout is not piped")?;
        input
            .write_all(b"\n")
            .context("the reference mirror has exited")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        serde_json::from_str(&line).context("the reference mirror has exited")
    }

    /// Waits until the followers have all rows.
    pub(crate) fn settle(&mut self) -> anyhow::Result<()> {
        wait_until(
            TIMEOUT,
            "the reference mirror to write all rows",
            || match self.status().map_err(|error| format!("{error:#}"))? {
                status if status.is_idle => Ok(()),
                status => Err(format!("{} rows have been written so far", status.written)),
            },
        )?;
        Ok(())
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Per-neighbour state.
struct Neighbour {
    mac: Arc<str>,
    /// When the neighbour's rows were last written; `None` before the first write.
    last_written: Option<Instant>,
    /// Whether the last write failed, so that the rows must be deleted and inserted again.
    needs_rewrite: bool,
    is_queued: bool,
}

type TransactResult = Result<Vec<OperationResult>, TransactError>;

/// Writes queued neighbours one at a time.
#[derive(Default)]
struct Worker {
    /// The IP addresses of the neighbours to write.
    queue: VecDeque<Arc<str>>,
    in_flight: Option<(Arc<str>, JoinHandle<TransactResult>)>,
}

impl Worker {
    /// Waits for the write in flight, and returns its IP and result. Never completes if no
    /// write is in flight.
    async fn finished(&mut self) -> (Arc<str>, TransactResult) {
        let Some((ip, task)) = &mut self.in_flight else {
            return pending().await;
        };
        let ip = Arc::clone(ip);
        let response = task.await;
        self.in_flight = None;
        (ip, response.unwrap_or_else(|_| Ok(Vec::new())))
    }

    fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.in_flight.is_none()
    }
}

struct Mirror {
    client: Client,
    source: String,
    age_threshold: Duration,
    /// Maps each follower's external port to its datapath.
    follower_ports: BTreeMap<Arc<str>, Uuid>,
    neighbours: BTreeMap<Arc<str>, Neighbour>,
    change_worker: Worker,
    refresh_worker: Worker,
    written: u64,
}

/// Runs the mirror in this process.
pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(run_mirror(args))
}

async fn run_mirror(args: Args) -> anyhow::Result<()> {
    let tables = MonitorRequest::new()
        .table(TableRequest::new(MAC_BINDING, MAC_BINDING_COLUMNS))
        .table(TableRequest::new(
            PORT_BINDING,
            ["logical_port", "datapath"],
        ));
    let options = Options::new(vec![args.southbound], "OVN_Southbound", tables);
    let (client, mut monitor, driver) = Client::connect(options);
    tokio::spawn(driver.run());
    let mut mirror = Mirror {
        client,
        source: args.source,
        age_threshold: Duration::from_secs(args.age.into()),
        follower_ports: BTreeMap::new(),
        neighbours: BTreeMap::new(),
        change_worker: Worker::default(),
        refresh_worker: Worker::default(),
        written: 0,
    };

    let mut scan_timer = tokio::time::interval(mirror.scan_interval());
    let (sender, mut status_requests) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for _line in std::io::stdin().lines().map_while(Result::ok) {
            if sender.send(()).is_err() {
                break;
            }
        }
    });

    let mut is_synced = false;
    loop {
        tokio::select! {
            event = monitor.next() => match event.context("the database client has stopped")? {
                Event::Synced(batch) => {
                    mirror.apply(&batch.changes);
                    is_synced = true;
                }
                Event::Changes(batch) => mirror.apply(&batch.changes),
                Event::Disconnected { error } => return Err(error.into()),
            },
            (ip, response) = mirror.change_worker.finished() => mirror.finish_write(&ip, response),
            (ip, response) = mirror.refresh_worker.finished() => mirror.finish_write(&ip, response),
            _ = scan_timer.tick() => mirror.queue_expiring(),
            request = status_requests.recv(), if is_synced => {
                if request.is_none() {
                    // Standard input was closed.
                    return Ok(());
                }
                println!("{}", serde_json::to_string(&mirror.status())?);
            }
        }
        mirror.start_writes();
    }
}

impl Mirror {
    /// Returns the interval between refresh scans, which is 3/16 of the age threshold.
    fn scan_interval(&self) -> Duration {
        self.age_threshold * 3 / 16
    }

    fn status(&self) -> Status {
        Status {
            written: self.written,
            is_idle: self.change_worker.is_idle() && self.refresh_worker.is_idle(),
        }
    }

    fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            let row = change.new.as_ref().or(change.old.as_ref());
            let Some(port) = row.and_then(|row| row.string("logical_port").ok()) else {
                continue;
            };
            if &*change.table == PORT_BINDING {
                let datapath = change
                    .new
                    .as_ref()
                    .and_then(|row| row.uuid("datapath").ok());
                // `rtoe-` ("router to external") ports are the gateway routers' external ports.
                if let Some(datapath) = datapath
                    && port.starts_with("rtoe-")
                    && *port != *self.source
                {
                    self.follower_ports.insert(port, datapath);
                }
            } else if *port == *self.source {
                self.on_source_row_change(change);
            }
        }
    }

    /// Handles a change to a source row. If the row was deleted, its copies are left to expire.
    fn on_source_row_change(&mut self, change: &Change) {
        let string_column = |column| {
            let row = change.new.as_ref().or(change.old.as_ref())?;
            row.string(column).ok()
        };
        let (Some(ip), Some(mac)) = (string_column("ip"), string_column("mac")) else {
            return;
        };
        if change.new.is_none() {
            self.neighbours.remove(&ip);
            return;
        }
        let neighbour = self.neighbours.entry(Arc::clone(&ip)).or_insert(Neighbour {
            // Differs from any real MAC, so a new neighbour is queued below.
            mac: "".into(),
            last_written: None,
            needs_rewrite: false,
            is_queued: false,
        });
        if neighbour.mac != mac {
            neighbour.mac = mac;
            if !neighbour.is_queued {
                neighbour.is_queued = true;
                self.change_worker.queue.push_back(ip);
            }
        }
    }

    /// Queues the neighbours whose rows would expire before the next scan.
    fn queue_expiring(&mut self) {
        let scan_interval = self.scan_interval();
        let now = Instant::now();
        for (ip, neighbour) in &mut self.neighbours {
            let expires_soon = neighbour
                .last_written
                .is_some_and(|at| at + self.age_threshold < now + scan_interval);
            if expires_soon && !neighbour.is_queued {
                neighbour.is_queued = true;
                self.refresh_worker.queue.push_back(Arc::clone(ip));
            }
        }
    }

    /// Starts the next queued write on each idle worker.
    fn start_writes(&mut self) {
        for worker in [&mut self.change_worker, &mut self.refresh_worker] {
            while worker.in_flight.is_none() {
                let Some(ip) = worker.queue.pop_front() else {
                    break;
                };
                let Some(neighbour) = self.neighbours.get_mut(&ip) else {
                    continue;
                };
                neighbour.is_queued = false;
                let operations = write_operations(&self.follower_ports, &ip, neighbour);
                let client = self.client.clone();
                let task = tokio::spawn(async move { client.transact(&operations).await });
                worker.in_flight = Some((ip, task));
            }
        }
    }

    fn finish_write(&mut self, ip: &Arc<str>, response: TransactResult) {
        let Some(neighbour) = self.neighbours.get_mut(ip) else {
            return;
        };
        neighbour.needs_rewrite = response.is_err();
        if neighbour.needs_rewrite {
            // The write conflicted with a row that a router learnt on its own, so retry.
            if !neighbour.is_queued {
                neighbour.is_queued = true;
                self.change_worker.queue.push_back(Arc::clone(ip));
            }
            return;
        }
        self.written += u64::try_from(self.follower_ports.len()).unwrap_or_default();
        let now = Instant::now();
        // Stagger the initial refreshes across the row lifetime, minus one scan interval (3/16).
        let max_jitter = self.age_threshold * 13 / 16;
        let per_mille = fastrand::u32(..1_000);
        let jitter = max_jitter * per_mille / 1_000;
        let backdated = now.checked_sub(jitter).unwrap_or(now);
        neighbour.last_written = Some(if neighbour.last_written.is_none() {
            backdated
        } else {
            now
        });
    }
}

/// Builds the operations that write one neighbour to every follower. As in OVN-Kubernetes, rows are
/// matched by port and address.
fn write_operations(
    follower_ports: &BTreeMap<Arc<str>, Uuid>,
    ip: &Arc<str>,
    neighbour: &Neighbour,
) -> Vec<Operation> {
    let timestamp = now();
    let mut operations = Vec::new();
    for (port, datapath) in follower_ports {
        let same_port = Clause::equal("logical_port", Arc::clone(port));
        let same_ip = Clause::equal("ip", Arc::clone(ip));
        if neighbour.last_written.is_some() && !neighbour.needs_rewrite {
            let update = Operation::update(MAC_BINDING)
                .filter(Clause::new("timestamp", Function::Less, timestamp))
                .filter(same_port)
                .filter(same_ip)
                .set("mac", Arc::clone(&neighbour.mac))
                .set("timestamp", timestamp);
            operations.push(update.into());
            continue;
        }
        if neighbour.needs_rewrite {
            let delete = Operation::delete(MAC_BINDING)
                .filter(same_port)
                .filter(same_ip);
            operations.push(delete.into());
        }
        let insert = Operation::insert(MAC_BINDING)
            .set("logical_port", Arc::clone(port))
            .set("datapath", *datapath)
            .set("ip", Arc::clone(ip))
            .set("mac", Arc::clone(&neighbour.mac))
            .set("timestamp", timestamp);
        operations.push(insert.into());
    }
    operations
}
