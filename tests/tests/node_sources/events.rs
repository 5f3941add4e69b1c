//! Tests that the reporter publishes Kubernetes Events for the node to the API server.

use neighsteer_sources::{SourceConfig, kubernetes::NodeEvent};
use neighsteer_tests::apiserver::ApiServer;
use tokio::time::{sleep, timeout};

use crate::common::DEADLINE;

#[tokio::test]
async fn reported_event_references_the_node() {
    let server = ApiServer::start().await.unwrap();
    let config = SourceConfig::Kubernetes {
        kubeconfig: Some(server.kubeconfig()),
        context: None,
    };
    let reporter = neighsteer_sources::reporter(&config).unwrap().unwrap();
    reporter.report(NodeEvent {
        node: "worker1".to_owned(),
        reason: "AddressDisputed".to_owned(),
        message: "172.18.0.9 is claimed in turn by two hosts".to_owned(),
        is_warning: true,
    });
    let wait_for_event = async {
        while server.events().is_empty() {
            sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    timeout(DEADLINE, wait_for_event).await.unwrap();
    let events = server.events();
    assert_eq!(events[0]["involvedObject"]["name"], "worker1", "{events:?}");
    assert_eq!(events[0]["reason"], "AddressDisputed");
    let file_source = SourceConfig::Files("/nowhere".into());
    assert!(
        neighsteer_sources::reporter(&file_source)
            .unwrap()
            .is_none()
    );
}
