//! Asks the API server which node an address is assigned to, within limits that tenants cannot
//! exceed. They decide when their addresses are silent.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use neighsteer_openflow::{error::SwitchError, matching::Match, switch::Switch};
use neighsteer_ovn::{
    base::time::Millis,
    healing::{Assignment, Assignments, ObjectNames, ObjectQuery},
    model::{routes::Routing, topology::BridgeGroup},
};
use neighsteer_sources::kubernetes::EgressIpReader;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use crate::agent::{clock::Clock, errors::format_error_chain};

/// The limit on all requests. The burst lets each address of a large node move at once.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_BURST: u32 = 250;
/// The further limit on whole lists.
const LIST_INTERVAL: Duration = Duration::from_secs(10);
const LIST_BURST: u32 = 10;
/// The pause after a list or a failure. Addresses that move together then share the next request.
const PAUSE: Duration = Duration::from_millis(500);
/// No attempt uses an older answer.
const MAX_ANSWER_AGE_MS: u64 = 60_000;

/// The recent answers for all bridges. Dropping this ends the task that requests them.
#[derive(Debug)]
pub(super) struct Ownership {
    jobs: mpsc::Sender<Job>,
    results: mpsc::Receiver<Progress>,
    is_busy: bool,
    answers: BTreeMap<IpAddr, Arc<Answer>>,
}

#[derive(Debug)]
enum Job {
    CheckAccess,
    LookUp {
        bridge: Arc<str>,
        names: Box<ObjectNames>,
        addresses: BTreeSet<IpAddr>,
    },
}

#[derive(Debug)]
enum Progress {
    Answered(Vec<IpAddr>, Arc<Answer>),
    Idle,
}

#[derive(Debug)]
struct Answer {
    requested_at: Millis,
    is_by_name: bool,
    assignments: Assignments,
}

impl Ownership {
    pub(super) fn start(
        reader: EgressIpReader,
        switch: Switch,
        clock: Clock,
        tasks: &mut JoinSet<()>,
    ) -> Self {
        let (jobs, job_receiver) = mpsc::channel(1);
        let (progress, results) = mpsc::channel(1);
        let worker = Worker {
            reader,
            switch,
            clock,
            progress,
            requests: Bucket::new(REQUEST_INTERVAL, REQUEST_BURST),
            lists: Bucket::new(LIST_INTERVAL, LIST_BURST),
        };
        tasks.spawn(worker.run(job_receiver));
        Self {
            jobs,
            results,
            is_busy: false,
            answers: BTreeMap::new(),
        }
    }

    /// Makes a missing right or CRD show in the log.
    pub(super) fn check_access(&mut self) {
        self.submit(|| Job::CheckAccess);
    }

    /// Looks up `addresses`, unless the task is busy. A healer asks until it has its answers.
    pub(super) fn request(
        &mut self,
        addresses: BTreeSet<IpAddr>,
        group: &BridgeGroup,
        routing: &Routing,
    ) {
        self.submit(|| Job::LookUp {
            bridge: Arc::clone(&group.bridge),
            names: Box::new(ObjectNames::new(routing, group)),
            addresses,
        });
    }

    fn submit(&mut self, job: impl FnOnce() -> Job) {
        if !self.is_busy {
            self.is_busy = self.jobs.try_send(job()).is_ok();
        }
    }

    /// Returns whether the task has made progress. If not, its progress wakes the caller.
    pub(super) fn receive(&mut self, context: &mut Context<'_>) -> bool {
        match self.results.poll_recv(context) {
            Poll::Ready(Some(Progress::Answered(addresses, answer))) => {
                self.answers.retain(|_, old| {
                    answer.requested_at.since(old.requested_at) <= MAX_ANSWER_AGE_MS
                });
                self.answers
                    .extend(addresses.into_iter().map(|ip| (ip, Arc::clone(&answer))));
            }
            Poll::Ready(Some(Progress::Idle)) => self.is_busy = false,
            Poll::Ready(None) | Poll::Pending => return false,
        }
        true
    }

    /// Returns the assignment of `ip`, if it was requested at `since` or later.
    pub(super) fn get(
        &self,
        ip: IpAddr,
        since: Millis,
        own_node: Option<&str>,
        has_snat_rule: bool,
    ) -> Option<Assignment> {
        let answer = self.answers.get(&ip)?;
        let was_egress_ip = has_snat_rule || answer.is_by_name;
        (answer.requested_at >= since).then(|| answer.assignments.get(ip, own_node, was_egress_ip))
    }
}

struct Worker {
    reader: EgressIpReader,
    switch: Switch,
    clock: Clock,
    progress: mpsc::Sender<Progress>,
    requests: Bucket,
    lists: Bucket,
}

impl Worker {
    async fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(job) = jobs.recv().await {
            match queries(job, &self.switch).await {
                Ok(queries) => self.request_all(queries).await,
                Err(error) => {
                    tracing::debug!(error = %format_error_chain(&error), "delaying the lookup of EgressIPs until the flows can be read");
                    sleep(PAUSE).await;
                }
            }
            sleep_until(self.reader.retry_at()).await;
            // This fails only when `jobs` is closed too.
            let _ = self.progress.send(Progress::Idle).await;
        }
    }

    async fn request_all(&mut self, queries: Queries) {
        let mut failure = None;
        let mut needs_pause = false;
        for (query, addresses) in queries {
            // One failure stands for the remaining requests too.
            let answer = match &failure {
                Some(answer) => Arc::clone(answer),
                None => Arc::new(self.request(&query).await),
            };
            if !matches!(answer.assignments, Assignments::Listed(_)) {
                failure = Some(Arc::clone(&answer));
            }
            needs_pause |= answer.assignments == Assignments::Failed || !answer.is_by_name;
            let _ = self
                .progress
                .send(Progress::Answered(addresses, answer))
                .await;
        }
        if needs_pause {
            sleep(PAUSE).await;
        }
    }

    async fn request(&mut self, query: &ObjectQuery) -> Answer {
        if *query == ObjectQuery::All {
            sleep_until(self.lists.reserve(Instant::now())).await;
        }
        sleep_until(self.requests.reserve(Instant::now())).await;
        let requested_at = self.clock.now().at;
        Answer {
            requested_at,
            is_by_name: matches!(query, ObjectQuery::Named(_)),
            assignments: self.reader.read(query).await,
        }
    }
}

/// The addresses that each request is for.
type Queries = BTreeMap<ObjectQuery, Vec<IpAddr>>;

/// Returns the requests of a job.
async fn queries(job: Job, switch: &Switch) -> Result<Queries, SwitchError> {
    let Job::LookUp {
        bridge,
        names,
        addresses,
    } = job
    else {
        // The object need not exist.
        return Ok([(ObjectQuery::Named("neighsteer".into()), Vec::new())].into());
    };
    let mut flows = Vec::new();
    let needed_flows = addresses.iter().find_map(|ip| names.needed_flows(*ip));
    if let Some(matches) = needed_flows {
        flows = switch.dump_flows_matching(&bridge, matches).await?;
        // A new network's port has no flows yet, and that must not cause a whole list.
        let lacks_flow = addresses
            .iter()
            .any(|ip| names.query(*ip, &flows) == ObjectQuery::All);
        if lacks_flow && matches.in_port.is_some() {
            let all_ports = Match {
                in_port: None,
                ..matches.clone()
            };
            flows = switch.dump_flows_matching(&bridge, &all_ports).await?;
        }
    }
    let mut queries = Queries::new();
    for ip in addresses {
        queries.entry(names.query(ip, &flows)).or_default().push(ip);
    }
    Ok(queries)
}

/// A leaky bucket.
struct Bucket {
    interval: Duration,
    burst: u32,
    empty_at: Instant,
}

impl Bucket {
    fn new(interval: Duration, burst: u32) -> Self {
        Self {
            interval,
            burst,
            empty_at: Instant::now(),
        }
    }

    /// Counts a request, and returns when it may begin.
    fn reserve(&mut self, now: Instant) -> Instant {
        self.empty_at = self.empty_at.max(now) + self.interval;
        now + (self.empty_at - now).saturating_sub(self.interval * self.burst)
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    #[test]
    fn endless_requests_cause_ten_lists_and_then_six_a_minute() {
        let mut bucket = Bucket::new(LIST_INTERVAL, LIST_BURST);
        let start = Instant::now();
        let lists = iter::successors(Some(start), |now| Some(bucket.reserve(*now))).skip(1);
        let within_hour = lists.take_while(|at| *at - start <= Duration::from_hours(1));
        assert_eq!(within_hour.count(), 10 + 6 * 60);
    }
}
