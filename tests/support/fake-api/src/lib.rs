//! An in-process fake Kubernetes API server, for the demo and for fast tests.
//!
//! [`FakeApi::start`] serves nodes, pods, events, leases, secrets, config maps, namespaces, services, endpoint slices
//! and volume attachments over real HTTP/1.1 on loopback, to the same kube client that runs in production. For tests it
//! also provides:
//!
//! - a request log ([`FakeApi::requests`]);
//! - fault injection ([`FakeApi::hold`], [`FakeApi::answer_next`], [`FakeApi::away`], [`FakeApi::compact`]);
//! - simulated kubelets ([`FakeApi::kubelet`]), which update their Node, Lease and Pods as a real kubelet does. A failed
//!   one either drops or refuses connections.
//!
//! [`FakeApi::in_front_of`] proxies a real API server with the same request log, faults and kubelets.
//! The contract tests (`crates/detection/kube-io/tests/contract`) run against both, which keeps the fake
//! accurate.
//!
//! # What it implements
//!
//! It behaves like kube-apiserver 1.37 wherever swimlet depends on it. The code names the Go source that it follows.
//!
//! - **Writes**: one resource version counter; a stale version is 409; a write that changes nothing is not written and
//!   keeps its version; `status` and the rest of an object are updated separately;
//!   `metadata.uid` is a precondition in a PUT (409) and an immutable field in a PATCH (422, but 409 first if the
//!   version is stale too, as it is for a Node re-created under its old name); a PUT without a version is refused for
//!   Leases, volume attachments and custom resources, and unconditional elsewhere;
//!   a PUT creates missing Leases and Events only.
//! - **Strategic merge patch** with the merge keys of `k8s.io/api` and its directives (`$patch`, `$setElementOrder`,
//!   `$deleteFromPrimitiveList`, `$retainKeys`); JSON merge patch, which replaces lists.
//! - **Lists** take field selectors, and label selectors with equality, sets and existence. They are paged by `limit`,
//!   except at resource version 0.
//! - **`managedFields`** name the manager that last changed each field of a Pod's conditions.
//! - **Watches** start with the current state, or with the changes after a given version. An object that starts or stops
//!   matching a selector is sent as `ADDED` or `DELETED`. Bookmarks, watch-lists (`sendInitialEvents`) and
//!   `timeoutSeconds` are supported. A version older than the history gets 410 as an `ERROR` event.
//! - **Errors** are `metav1.Status` with reason, code and details; media types are checked (415, 406), and body
//!   sizes are limited.
//! - **Events** are one storage with two API versions, `v1` and `events.k8s.io/v1`, and are validated as upstream.
//! - **Tokens and the pod proxy**: `serviceaccounts/token` issues tokens. `tokenreviews` checks a token's audience, and
//!   returns the node of the pod that it is bound to. The pod proxy forwards GETs and POSTs without `Authorization`.
//!
//! # Where it differs from the real server
//!
//! - No authentication except of its own tokens (anonymous requests are allowed), no authorization, admission (but
//!   for the existence of a namespace), TLS, discovery or OpenAPI. So every ServiceAccount is assumed to exist,
//!   `subjectaccessreviews` allow everything, and `selfsubjectaccessreviews` are not served (404).
//! - The pod proxy takes a port number, not a name, goes to loopback addresses too, and speaks plain HTTP.
//! - A JSON patch may only `test`, and `add` to an object (else 422).
//! - No server-side apply (415) and no `dryRun`. Only a Pod's conditions have `managedFields`. Their entries have no
//!   time, and a client cannot set them.
//! - The later pages of a list show the newest state, not that of the first page. `resourceVersionMatch=Exact` is
//!   refused (400), and so is a label selector with `<` or `>`.
//! - Resource version 0 reads the newest state, never an older cache; a list that must be newer than the newest version
//!   is refused at once (504) instead of after three seconds.
//! - Deletion is immediate: no grace period, finalizers or garbage collection, so a Lease outlives its Node. Namespaces
//!   cannot be deleted, nor can collections.
//! - Objects are decoded as the types of `k8s-openapi` (1.33): fields that are newer are dropped, and the validation is
//!   that of Leases, Events, names and metadata only. There is no defaulting beyond a new Pod's status (always
//!   `BestEffort`), and only Pods and custom resources have a `generation`.
//! - swimlet's custom resources ([`FakeApi::install_crds`]) are stored as sent: no validation, defaults or pruning.
//! - The syntax of labels and annotations is not checked, nor which fields of a Node or a Pod may change.
//! - A request is cancelled when its client hangs up while it is held by a [`Hold`]; the real server would carry on.
//! - No controllers: nothing sets taints, writes endpoint slices or evicts pods. A Service has no status subresource.

mod access;
mod error;
mod fake_api;
mod faults;
mod ids;
mod json_patch;
mod kubelet;
mod labels;
mod listen;
mod managed_fields;
mod patch;
mod query;
mod requests;
mod resource;
mod server;
mod store;
mod subnet;
mod upstream;
mod watch;
mod write;

pub use fake_api::{Counters, FakeApi, Options, StartError};
pub use faults::{Answer, Hold, Matcher};
pub use http::StatusCode;
pub use kubelet::{HollowKubelet, HollowPod, KubeletError, KubeletSpec, PortError};
pub use requests::{RequestRecord, Verb};
pub use subnet::claim_subnet;
