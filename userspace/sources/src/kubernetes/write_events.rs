//! Publishes Kubernetes events about this node, as shown by `kubectl describe node`.

use jiff::Timestamp;
use serde_json::json;
use tokio::sync::mpsc::{self, error::TrySendError};

use super::{access::ClientFactory, server::ApiClient, timeouts::ApiTimeouts};

/// The maximum number of queued events. Any excess is dropped, but still appears in the agent's log
/// and in `neighsteer incidents`.
const QUEUE_LEN: usize = 64;
/// The API path for node events. Nodes aren't namespaced, so their events are stored in `default`.
const EVENTS_PATH: &str = "/api/v1/namespaces/default/events";
/// The longest message that the API accepts, in bytes.
const MAX_MESSAGE_LEN: usize = 1024;

/// An event about a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEvent {
    /// The Node object's name.
    pub node: String,
    /// The event's reason, in one word, such as `AddressDisputed`.
    pub reason: String,
    /// The human-readable message.
    pub message: String,
    /// Whether the event's type is `Warning`, not `Normal`.
    pub is_warning: bool,
}

/// Sends Kubernetes events about this node from a background task, which exits after the reporter
/// is dropped.
#[derive(Debug)]
pub struct Reporter(mpsc::Sender<NodeEvent>);

impl Reporter {
    /// Starts the background task. Must be called on a tokio runtime.
    pub(crate) fn start(client_factory: ClientFactory) -> Self {
        let (sender, events) = mpsc::channel(QUEUE_LEN);
        tokio::spawn(send_all(client_factory, events));
        Self(sender)
    }

    /// Queues an event for the API server. The event is dropped if the queue is full or the request
    /// fails; there are no retries.
    pub fn report(&self, event: NodeEvent) {
        match self.0.try_send(event) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => {
                tracing::debug!("dropping a node event because the queue is full")
            }
            Err(TrySendError::Closed(_)) => tracing::error!(
                "dropping node events because their task has exited; restart the agent"
            ),
        }
    }
}

/// Sends the queued events one by one, and warns once per run of failures.
async fn send_all(client_factory: ClientFactory, mut events: mpsc::Receiver<NodeEvent>) {
    let mut client: Option<ApiClient> = None;
    let mut warned = false;
    while let Some(event) = events.recv().await {
        let send = async {
            let client = match &mut client {
                Some(client) => client,
                empty_slot => empty_slot
                    .insert(ApiClient::connect(&client_factory, ApiTimeouts::default()).await?),
            };
            let object = event_object(&event, Timestamp::now());
            client.create(EVENTS_PATH, &object).await
        };
        match send.await {
            Ok(()) => warned = false,
            Err(error) => {
                // Create a new client for the next event, which reloads the credentials.
                client = None;
                if !warned {
                    warned = true;
                    tracing::warn!(
                        %error,
                        "cannot create node events: is the agent allowed to `create` events in \
                         the default namespace?"
                    );
                }
            }
        }
    }
}

/// Builds the `v1` `Event` object for `event`.
fn event_object(event: &NodeEvent, now: Timestamp) -> serde_json::Value {
    let NodeEvent { node, reason, .. } = event;
    let end = event.message.floor_char_boundary(MAX_MESSAGE_LEN);
    let timestamp = now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {
            "name": format!("{node}.{:x}", now.as_nanosecond()),
            "namespace": "default",
        },
        // Like kubelet, use the node's name as its UID: kubectl looks up the events by that UID.
        "involvedObject": { "apiVersion": "v1", "kind": "Node", "name": node, "uid": node },
        "reason": reason,
        "message": event.message.get(..end),
        "type": if event.is_warning { "Warning" } else { "Normal" },
        "source": { "component": "neighsteer", "host": node },
        "reportingComponent": "neighsteer",
        "reportingInstance": node,
        "firstTimestamp": timestamp,
        "lastTimestamp": timestamp,
        "count": 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_references_node_and_truncates_long_message() {
        let event = NodeEvent {
            node: "worker1".to_owned(),
            reason: "Scan".to_owned(),
            message: "ä".repeat(2_000),
            is_warning: true,
        };
        let object = event_object(&event, Timestamp::UNIX_EPOCH);
        assert_eq!(object["message"].as_str().unwrap().len(), MAX_MESSAGE_LEN);
        assert_eq!(object["involvedObject"]["name"], "worker1");
        assert_eq!(object["lastTimestamp"], "1970-01-01T00:00:00Z");
    }
}
