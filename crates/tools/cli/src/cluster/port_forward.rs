//! Requests to a pod through its kubelet, for clusters whose API server reaches no other port of a node.

use std::time::Duration;

use axum::http::{HeaderValue, header};
use futures::FutureExt;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use swimlet_kube_io::Fault;
use tokio::time::timeout;

use super::{Cluster, Response, get, transport_fault};

impl Cluster {
    /// Like [`Self::send`], to a pod's port. It needs the user's own permission for
    /// `pods/portforward`, and opens no port on this machine.
    pub(crate) async fn send_to_pod(
        &self,
        (pod, port): (&str, i32),
        path: &str,
        extra_header: Option<(&'static str, &str)>,
        limit: Duration,
    ) -> Result<Response, Fault> {
        let port = u16::try_from(port).map_err(transport_fault)?;
        let mut request = get(path, extra_header)?;
        let host = HeaderValue::from_static("localhost");
        request.headers_mut().insert(header::HOST, host);
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &self.namespace);
        let exchange = async {
            // The port-forward ends when its stream is dropped.
            let mut forwarder = pods
                .portforward(pod, &[port])
                .await
                .map_err(swimlet_kube_io::fault_of)?;
            let stream = forwarder.take_stream(port);
            let stream = stream.ok_or_else(|| transport_fault("the port is not forwarded"))?;
            let handshake = http1::handshake(TokioIo::new(stream)).await;
            let (mut sender, connection) = handshake.map_err(transport_fault)?;
            let response = async move {
                let response = sender.send_request(request).await;
                let response = response.map_err(transport_fault)?;
                Response::read(response.map(axum::body::Body::new)).await
            };
            let (response, _) = tokio::join!(response, connection);
            // The container runtime says why it closed the stream.
            let cause = forwarder.take_error(port).and_then(FutureExt::now_or_never);
            response.map_err(|fault| cause.flatten().map_or(fault, Fault::Transport))
        };
        timeout(limit, exchange)
            .await
            .unwrap_or(Err(Fault::Timeout(limit)))
    }
}
