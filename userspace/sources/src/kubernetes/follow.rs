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
use neighsteer_ovn::model::nodes::manifest::Kind;
use serde::Deserialize;
use serde_json::{Value, value::RawValue};
use tokio::{
    task::{spawn_blocking, yield_now},
    time::{Instant, sleep, timeout},
};

use super::{access::ClientFactory, error::RequestError, server::ApiClient, timeouts::ApiTimeouts};
use crate::feed::{Object, Publisher};

/// Watches that the server closes sooner than this are treated as failures.
const SHORTEST_WATCH: Duration = Duration::from_secs(1);
/// The upper limit for [`ApiTimeouts::watch`].
const MAX_WATCH_SECS: u32 = 290;
/// After this many consecutive failures, discard the `resourceVersion` and relist.
const RELIST_AFTER_FAILURES: u32 = 5;
/// How many consecutive lists must be empty or return 403 or 404 before we drop the known
/// `UplinkState` objects.
const ABSENCE_THRESHOLD: u32 = 3;
/// The upper limit for a server's `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// Lists and watches the Kubernetes objects of type `T`.
pub(super) struct Watcher<'a, T> {
    client_factory: &'a ClientFactory,
    timeouts: ApiTimeouts,
    publisher: &'a Publisher,
    client: Option<ApiClient>,
    /// The `resourceVersion` that the next watch starts from; `None` if a list is needed.
    resource_version: Option<String>,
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
    pub(super) async fn run(
        client_factory: &'a ClientFactory,
        timeouts: ApiTimeouts,
        publisher: &'a Publisher,
    ) {
        let mut watcher = Self {
            client_factory,
            timeouts,
            publisher,
            client: None,
            resource_version: None,
            consecutive_absences: 0,
            consecutive_failures: 0,
            outage: None,
            kind: PhantomData,
        };
        loop {
            let started_at = Instant::now();
            if let Err(failure) = watcher.list_or_watch().await {
                let retry_delay = watcher.recover(&failure, started_at);
                sleep(retry_delay).await;
            }
        }
    }

    /// Handles a failed attempt that started at `started_at`. Returns the retry delay. After a
    /// transport error or a 401, the API client is dropped so that its credentials are reloaded.
    fn recover(&mut self, failure: &RequestError, started_at: Instant) -> Duration {
        // An attempt that lasted this long counts as a recovery, so the backoff starts over.
        if started_at.elapsed() >= self.timeouts.backoff.longest {
            self.consecutive_failures = 0;
        }
        if matches!(failure, RequestError::Transport(_)) || failure.status() == Some(401) {
            self.client = None;
        }
        // The server returns 403 for an unknown kind too.
        let is_absence = matches!(failure.status(), Some(403 | 404));
        let was_listing = self.resource_version.is_none();
        if Self::IS_OPTIONAL && was_listing && is_absence {
            self.handle_absence(failure)
        } else {
            self.handle_failure(failure)
        }
    }

    /// Runs a single list or watch to completion.
    async fn list_or_watch(&mut self) -> Result<(), RequestError> {
        let client = match &self.client {
            Some(client) => client.clone(),
            None => {
                let client = ApiClient::connect(self.client_factory, self.timeouts).await?;
                self.client.insert(client).clone()
            }
        };
        match self.resource_version.clone() {
            None => {
                let list_timeout = self.timeouts.list_or_credential_plugin;
                let result = timeout(list_timeout, self.list(&client)).await;
                result
                    .map_err(|_| RequestError::timed_out("the API server's list", list_timeout))?
            }
            Some(version) => self.watch(&client, version).await,
        }
    }

    async fn list(&mut self, client: &ApiClient) -> Result<(), RequestError> {
        // No resource version: a server that answers from its cache ignores the page size.
        let mut params = ListParams::default().limit(self.timeouts.page_size);
        let mut objects = BTreeMap::new();
        let version = loop {
            self.publisher
                .update_status(T::KIND, |status| status.lists += 1);
            let bytes = client.list(collection_path(T::KIND), &params).await?;
            // A page of large Nodes is slow to parse, so avoid blocking other tasks.
            let page = spawn_blocking(move || List::split(&bytes)).await;
            let (metadata, items) = page.map_err(RequestError::invalid_response)??;
            let version = metadata
                .resource_version
                .filter(|version| !version.is_empty())
                .ok_or_else(|| RequestError::invalid_response("the list has no resourceVersion"))?;
            for item in items {
                // Unparsable JSON becomes `null`, which is then reported as a bad object.
                let json = serde_json::from_slice(&item).unwrap_or_default();
                if let Some((name, object)) = self.parse_or_report(&json) {
                    objects.insert(name, object);
                }
                yield_now().await;
            }
            params.continue_token = metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                break version;
            }
        };

        // If all objects suddenly vanish, wait for further lists to confirm it.
        let known = self.publisher.object_count::<T>();
        if Self::IS_OPTIONAL && objects.is_empty() && known > 0 {
            self.consecutive_absences += 1;
            if self.consecutive_absences < ABSENCE_THRESHOLD {
                return Err(RequestError::InvalidResponse(format!(
                    "the API server returned no objects, but {known} were known: listing again"
                )));
            }
        }
        self.publisher.replace::<T>(objects)?;
        self.consecutive_absences = 0;
        self.resource_version = Some(version);
        self.publisher.mark_current(T::KIND, None);
        Ok(())
    }

    async fn watch(&mut self, client: &ApiClient, version: String) -> Result<(), RequestError> {
        self.publisher
            .update_status(T::KIND, |status| status.watches += 1);

        let seconds = self.random_watch_seconds();
        let started_at = Instant::now();
        let mut response = client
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
            return Err(RequestError::invalid_response(
                "the watch was closed immediately",
            ));
        }
        self.consecutive_failures = 0;
        Ok(())
    }

    /// Chooses a watch's server-side timeout. Up to 20% is subtracted at random, so that watches on
    /// different nodes don't all expire together.
    fn random_watch_seconds(&self) -> u32 {
        let configured_seconds = self.timeouts.watch.as_secs();
        let max_seconds = configured_seconds.clamp(1, MAX_WATCH_SECS.into());
        let seconds = max_seconds - fastrand::u64(0..=max_seconds / 5);
        u32::try_from(seconds).unwrap_or(MAX_WATCH_SECS)
    }

    fn apply_event(&mut self, event: Event) -> Result<(), RequestError> {
        let Event {
            r#type: event_type,
            object,
        } = event;
        if event_type == "ERROR" {
            let Status { code, message, .. } = serde_json::from_value(object)?;
            return Err(RequestError::Refused {
                status: code,
                message,
                retry_after: None,
            });
        }

        let string_at = |pointer| object.pointer(pointer).and_then(Value::as_str);
        let version = string_at("/metadata/resourceVersion")
            .filter(|version| !version.is_empty())
            .ok_or_else(|| RequestError::invalid_response("an event has no resourceVersion"))?;
        match event_type.as_str() {
            // A bookmark only advances the resource version.
            "BOOKMARK" => {}
            "ADDED" | "MODIFIED" => {
                if let Some((name, object)) = self.parse_or_report(&object) {
                    self.publisher.set_object::<T>(&name, Some(object))?;
                }
            }
            "DELETED" => {
                let name = Arc::from(string_at("/metadata/name").unwrap_or_default());
                if let Err(error) = self.publisher.set_object::<T>(&name, None) {
                    // The last node appears to have been deleted. Relist rather than trust the
                    // watch.
                    self.resource_version = None;
                    return Err(error.into());
                }
            }
            _ => {
                return Err(RequestError::invalid_response(
                    "an event has an unknown type",
                ));
            }
        }
        self.resource_version = Some(version.to_owned());
        Ok(())
    }

    fn parse_or_report(&self, object: &Value) -> Option<(Arc<str>, T)> {
        let report = |error| {
            let kind = T::KIND;
            let error = format!("one {kind} from the API server was skipped: {error}");
            self.publisher.report_bad_object(kind, error);
        };
        T::read(object).map_err(report).ok()
    }

    /// Handles a 403 or 404 when listing an optional kind, and returns the retry delay. The kind is
    /// published as empty if no objects are known, or after [`ABSENCE_THRESHOLD`] such responses.
    fn handle_absence(&mut self, failure: &RequestError) -> Duration {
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
            let text = format!("{failure} ({known} known objects are kept)");
            self.publisher.report_failure(&[T::KIND], text);
        }
        let retry_interval = self.timeouts.unavailable_kind_retry;
        // Subtract up to 20% as jitter.
        retry_interval.mul_f64(1.0 - fastrand::f64() / 5.0)
    }

    /// Records a failure and returns the retry delay. Forces a relist after a 410 or
    /// `RELIST_AFTER_FAILURES` consecutive failures.
    fn handle_failure(&mut self, failure: &RequestError) -> Duration {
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
        let jitter = fastrand::f64();
        let wait = self
            .timeouts
            .backoff
            .wait(self.consecutive_failures, jitter);
        match failure {
            RequestError::Refused {
                retry_after: Some(requested_delay),
                ..
            } => wait.max(MAX_RETRY_AFTER.min(*requested_delay)),
            _ => wait,
        }
    }

    /// Records a failure in the feed's status and logs one warning per outage. For 429 and 503, the
    /// warning is deferred until the outage has lasted for
    /// [`ApiTimeouts::overload_grace_period`].
    fn log_failure(&mut self, failure: &RequestError) {
        let kind = T::KIND;
        let mut error = failure.to_string();
        // Start a new outage if the previous one is over.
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
            error = format!("waiting for the server: {error}");
            is_quiet |= outage.started_at.elapsed() < self.timeouts.overload_grace_period;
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
