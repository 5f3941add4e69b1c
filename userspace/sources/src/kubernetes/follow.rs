//! The list-and-watch loop for one object kind. It lists all objects, watches for changes, and
//! relists whenever a watch cannot be resumed.
//!
//! We don't use `kube::runtime::watcher` (5.0) because it restarts watches immediately, with no
//! delay or event. A server or proxy that closes every watch would be flooded with requests from
//! every node. It also buffers lists and lines without a size limit, and logs every dropped
//! connection itself.

use std::{collections::BTreeMap, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use kube::{
    api::ListParams,
    core::{ListMeta, Status},
};
use serde::Deserialize;
use serde_json::{Value, value::RawValue};
use tokio::{
    task::{spawn_blocking, yield_now},
    time::{Instant, sleep, timeout},
};

use super::{access::Access, error::Failure, server::Server, timeouts::Timeouts};
use crate::{
    feed::{Object, Publisher},
    nodes::manifest::Kind,
};

/// Watches that the server closes sooner than this are treated as failures.
const SHORTEST_WATCH: Duration = Duration::from_secs(1);
/// After this many consecutive failures, discard the `resourceVersion` and relist.
const RELIST_AFTER_FAILURES: u32 = 5;
/// How many consecutive lists must be empty or return 403 or 404 before we drop the known
/// `UplinkState` objects.
const ABSENCE_THRESHOLD: u32 = 3;
/// The upper limit for a server's `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// Lists and watches the Kubernetes objects of type `T`.
pub(super) struct Watcher<'a, T> {
    access: &'a Access,
    timeouts: Timeouts,
    publisher: &'a Publisher,
    server: Option<Server>,
    /// The `resourceVersion` that the next watch starts from; `None` if a list is needed.
    resource_version: Option<String>,
    /// Whether a list has succeeded. Later lists bypass the server's cache, which may be stale.
    was_listed: bool,
    /// Consecutive responses that had no objects of this kind, or denied access to it.
    consecutive_absences: u32,
    /// Consecutive failed requests.
    consecutive_failures: u32,
    /// The ongoing outage, tracked so that we only warn about it once.
    outage: Option<Outage>,
    kind: PhantomData<T>,
}

struct Outage {
    started_at: Instant,
    warned: bool,
    /// When a watch was re-established. The outage is over once the watch has stayed up for the
    /// maximum backoff interval.
    recovered_at: Option<Instant>,
}

/// A list response with its items unparsed, so that a malformed object does not fail the whole
/// list.
#[derive(Deserialize)]
struct List<'a> {
    metadata: ListMeta,
    #[serde(borrow)]
    items: Option<Vec<&'a RawValue>>,
}

impl List<'_> {
    /// Splits a list response into its metadata and the JSON of each object.
    fn split(bytes: &Bytes) -> serde_json::Result<(ListMeta, Vec<Bytes>)> {
        let List { metadata, items } = serde_json::from_slice(bytes)?;
        let items = items
            .into_iter()
            .flatten()
            .map(|item| bytes.slice_ref(item.get().as_bytes()));
        Ok((metadata, items.collect()))
    }
}

/// A watch event.
#[derive(Deserialize)]
struct Event {
    r#type: String,
    object: Value,
}

/// Returns the API collection path for `kind`.
const fn collection_path(kind: Kind) -> &'static str {
    match kind {
        Kind::Node => "/api/v1/nodes",
        Kind::UplinkState => "/apis/k8s.ovn.org/v1alpha1/uplinkstates",
    }
}

impl<'a, T: Object> Watcher<'a, T> {
    /// Whether a server may lack this kind. Only `UplinkState` is optional.
    const IS_OPTIONAL: bool = matches!(T::KIND, Kind::UplinkState);

    /// Lists and watches the objects, and publishes them. Never returns.
    pub(super) async fn run(access: &'a Access, timeouts: Timeouts, publisher: &'a Publisher) {
        let mut watcher = Self {
            access,
            timeouts,
            publisher,
            server: None,
            resource_version: None,
            was_listed: false,
            consecutive_absences: 0,
            consecutive_failures: 0,
            outage: None,
            kind: PhantomData,
        };
        loop {
            let started_at = Instant::now();
            if let Err(failure) = watcher.list_or_watch().await {
                sleep(watcher.recover(&failure, started_at)).await;
            }
        }
    }

    /// Handles a failed attempt that started at `started_at`. Returns the retry delay. On
    /// `Failure::Lost` or a 401, the API client is dropped so that its credentials are reloaded.
    fn recover(&mut self, failure: &Failure, started_at: Instant) -> Duration {
        if started_at.elapsed() >= self.timeouts.backoff.longest {
            self.consecutive_failures = 0;
        }
        if matches!(failure, Failure::Lost(_)) || failure.status() == Some(401) {
            self.server = None;
        }
        // The server returns 403 for an unknown kind too.
        let is_absence = matches!(failure.status(), Some(403 | 404));
        if Self::IS_OPTIONAL && self.resource_version.is_none() && is_absence {
            self.handle_absence(failure)
        } else {
            self.handle_failure(failure)
        }
    }

    /// Runs a single list or watch to completion.
    async fn list_or_watch(&mut self) -> Result<(), Failure> {
        let server = match &self.server {
            Some(server) => server.clone(),
            None => {
                let server = Server::connect(self.access, self.timeouts).await?;
                self.server.insert(server).clone()
            }
        };
        match self.resource_version.clone() {
            None => {
                let list_timeout = self.timeouts.whole;
                let result = timeout(list_timeout, self.list(&server)).await;
                result.map_err(|_| Failure::timed_out("the API server's list", list_timeout))?
            }
            Some(version) => self.watch(&server, version).await,
        }
    }

    async fn list(&mut self, server: &Server) -> Result<(), Failure> {
        // Let the server answer the first list from its cache, which is cheaper. Later lists must
        // be at least as recent as what we already have.
        let mut params = if self.was_listed {
            ListParams::default().limit(self.timeouts.page)
        } else {
            ListParams::default().at("0")
        };
        let mut all = BTreeMap::new();
        let version = loop {
            self.publisher
                .update_status(T::KIND, |status| status.lists += 1);
            let bytes = server.list(collection_path(T::KIND), &params).await?;
            // A single page can hold 5,000 nodes and take seconds to parse, so avoid blocking other
            // tasks.
            let page = spawn_blocking(move || List::split(&bytes)).await;
            let (metadata, items) = page.map_err(Failure::unusable)??;
            let version = metadata
                .resource_version
                .filter(|version| !version.is_empty())
                .ok_or_else(|| Failure::unusable("a list without resourceVersion"))?;
            for item in items {
                let object = serde_json::from_slice(&item).unwrap_or_default();
                all.extend(self.parse_or_report(&object));
                yield_now().await;
            }
            params.continue_token = metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                break version;
            }
            params.resource_version = None;
        };

        let known = self.publisher.object_count::<T>();
        if Self::IS_OPTIONAL && all.is_empty() && known > 0 {
            self.consecutive_absences += 1;
            if self.consecutive_absences < ABSENCE_THRESHOLD {
                return Err(Failure::Unusable(format!(
                    "the API server returned no objects, but {known} were known: listing again"
                )));
            }
        }
        self.publisher.replace::<T>(all)?;
        self.consecutive_absences = 0;
        self.was_listed = true;
        self.resource_version = Some(version);
        self.publisher.mark_current(T::KIND, None);
        Ok(())
    }

    async fn watch(&mut self, server: &Server, version: String) -> Result<(), Failure> {
        self.publisher
            .update_status(T::KIND, |status| status.watches += 1);
        // 290 s is the documented maximum of `Timeouts::watch`.
        let longest = self.timeouts.watch.as_secs().clamp(1, 290);
        // Add jitter so that watches on different nodes don't all expire together.
        let seconds = longest - fastrand::u64(0..=longest / 5);
        let seconds = u32::try_from(seconds).unwrap_or(290);
        let started_at = Instant::now();
        let mut response = server
            .watch(collection_path(T::KIND), &version, seconds)
            .await?;
        self.publisher.mark_current(T::KIND, None);
        if let Some(outage) = &mut self.outage {
            outage.recovered_at = Some(started_at);
        }

        while let Some(line) = response.next_line().await? {
            self.apply_event(serde_json::from_slice(&line)?)?;
        }
        // The server may close a watch at any time, but back off if it does so immediately.
        if started_at.elapsed() < SHORTEST_WATCH {
            return Err(Failure::unusable("each watch is closed immediately"));
        }
        self.consecutive_failures = 0;
        Ok(())
    }

    fn apply_event(&mut self, Event { r#type, object }: Event) -> Result<(), Failure> {
        if r#type == "ERROR" {
            let Status { code, message, .. } = serde_json::from_value(object)?;
            return Err(Failure::Refused {
                status: code,
                message,
                retry_after: None,
            });
        }

        let text = |pointer| object.pointer(pointer).and_then(Value::as_str);
        let version = text("/metadata/resourceVersion")
            .filter(|version| !version.is_empty())
            .ok_or_else(|| Failure::unusable("an event without resourceVersion"))?;
        match &*r#type {
            "BOOKMARK" => {}
            "ADDED" | "MODIFIED" => {
                if let Some((name, object)) = self.parse_or_report(&object) {
                    self.publisher.set_object::<T>(&name, Some(object))?;
                }
            }
            "DELETED" => {
                let name = Arc::from(text("/metadata/name").unwrap_or_default());
                if let Err(error) = self.publisher.set_object::<T>(&name, None) {
                    // The last node appears to have been deleted. Relist rather than trust the
                    // watch.
                    self.resource_version = None;
                    return Err(error.into());
                }
            }
            _ => return Err(Failure::unusable("an event of unknown type")),
        }
        self.resource_version = Some(version.to_owned());
        Ok(())
    }

    fn parse_or_report(&self, object: &Value) -> Option<(Arc<str>, T)> {
        let report = |error| {
            let kind = T::KIND;
            let error = format!("a {kind} of the API server is left out: {error}");
            self.publisher.report_bad_object(kind, error);
        };
        T::read(object).map_err(report).ok()
    }

    /// Handles a 403 or 404 when listing an optional kind, and returns the retry delay. The kind is
    /// published as empty if no objects are known, or after [`ABSENCE_THRESHOLD`] such responses.
    fn handle_absence(&mut self, failure: &Failure) -> Duration {
        self.consecutive_absences = self.consecutive_absences.saturating_add(1);
        self.consecutive_failures = 0;
        let known = self.publisher.object_count::<T>();
        if known == 0 || self.consecutive_absences >= ABSENCE_THRESHOLD {
            // This can only fail for Nodes, which are never optional.
            let _replaced = self.publisher.replace::<T>(BTreeMap::new());
            self.publisher
                .mark_current(T::KIND, Some(failure.to_string()));
            self.outage = None;
        } else {
            let text = format!("{failure} ({known} objects are known and kept)");
            self.publisher.report_failure(&[T::KIND], text);
        }
        self.timeouts.absent.mul_f64(1.0 - fastrand::f64() / 5.0)
    }

    /// Records a failure and returns the retry delay. Forces a relist after a 410 or
    /// `RELIST_AFTER_FAILURES` consecutive failures.
    fn handle_failure(&mut self, failure: &Failure) -> Duration {
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        // 410 Gone means that our resource version is too old to resume from.
        let is_expired = failure.status() == Some(410);
        if is_expired || self.consecutive_failures >= RELIST_AFTER_FAILURES {
            self.resource_version = None;
        }
        if is_expired {
            self.publisher
                .update_status(T::KIND, |status| status.expired += 1);
            // An occasional 410 is normal, so list again at once.
            if self.consecutive_failures == 1 {
                return Duration::ZERO;
            }
        }

        self.log_failure(failure);
        let wait = self
            .timeouts
            .backoff
            .wait(self.consecutive_failures, fastrand::f64());
        match failure {
            Failure::Refused {
                retry_after: Some(requested_delay),
                ..
            } => wait.max(MAX_RETRY_AFTER.min(*requested_delay)),
            _ => wait,
        }
    }

    /// Records a failure in the feed's status and logs one warning per outage. For 429 and 503, the
    /// warning is deferred until the outage has lasted for [`Timeouts::busy`].
    fn log_failure(&mut self, failure: &Failure) {
        let kind = T::KIND;
        let mut error = failure.to_string();
        let is_stable =
            |recovered_at: Instant| recovered_at.elapsed() >= self.timeouts.backoff.longest;
        if let Some(outage) = &self.outage
            && outage.recovered_at.is_some_and(is_stable)
        {
            self.outage = None;
        }
        let outage = self.outage.get_or_insert_with(|| Outage {
            started_at: Instant::now(),
            warned: false,
            recovered_at: None,
        });
        outage.recovered_at = None;

        let mut is_quiet = outage.warned;
        if matches!(failure.status(), Some(429 | 503)) {
            error = format!("waiting for it: {error}");
            is_quiet |= outage.started_at.elapsed() < self.timeouts.busy;
        }
        if is_quiet {
            tracing::debug!(%kind, error, "cannot watch objects");
        } else {
            tracing::warn!(%kind, error, "cannot watch objects");
            outage.warned = true;
        }
        self.publisher.mark_stale(&[kind], error);
    }
}
