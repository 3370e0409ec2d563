//! Storage of the mesh CA: a Secret that the aggregators share, and a ConfigMap of the same name
//! with the public certificates, which every agent mounts.
//!
//! The manifests create both empty. The first aggregator to fill the Secret, under its
//! resourceVersion, creates the CA, and running aggregators restore it (docs/adr/0022).

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::Client;
use kube::api::{Api, PostParams};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::connection::fault::{Fault, timed};
use crate::watches::installation::{Changes, Installation};

/// The name of the entry that contains the CA certificates, in both the Secret and the ConfigMap.
/// In a bundle, the first certificate signs.
pub const CERTIFICATES: &str = "ca.crt";
/// The name of the Secret entry that contains the CA's private key.
pub(crate) const KEY: &str = "ca.key";
/// The name of the Secret entry that contains the private key of the CA that will sign next.
pub const NEXT_KEY: &str = "next.key";
/// The ConfigMap annotation that requests a CA rotation. Its value says who asked and why.
pub const ROTATE_ANNOTATION: &str = "swimlet.dev/rotate-ca";
/// The Secret annotation that records the progress of a CA rotation. The ConfigMap has a copy for
/// operators.
pub const ROTATION_ANNOTATION: &str = "swimlet.dev/ca-rotation";
/// The timeout for one call.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Attempts of an update that conflicts, as when aggregators start together.
const TRIES_MAX: usize = 8;

/// What the Secret holds: a CA's certificates and private keys, as PEM.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct KeptCa {
    /// The signing CA's certificate, followed by any other trusted ones.
    pub certificates: String,
    /// The private key of the signing CA.
    pub key: String,
    /// The private key of the CA that will sign next, if any.
    pub next_key: Option<String>,
    /// The progress of the CA rotation, while one is in progress.
    pub rotation: Option<String>,
}

/// The result of publishing the CA bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// Whether the ConfigMap changed.
    pub is_new: bool,
    /// The value of the annotation that requests a rotation; `None` without one, or during a
    /// rotation.
    pub asked: Option<String>,
}

/// An error loading, creating or publishing the mesh CA.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TrustError {
    /// The Secret or the ConfigMap does not exist.
    #[error(
        "{kind} {name:?} is missing in namespace {namespace:?}; it is part of the swimlet \
         manifests, so apply them again"
    )]
    Missing {
        /// The kind of the missing object: Secret or ConfigMap.
        kind: &'static str,
        /// The name of the missing object.
        name: String,
        /// The namespace in which it was expected.
        namespace: String,
    },
    /// The Secret contains data that is not a valid CA.
    #[error(
        "Secret {name:?} contains no valid CA ({reason}); restore it, or start over with a new \
         CA as in docs/operate/certificates.md#replace-a-compromised-ca"
    )]
    Garbage {
        /// The name of the Secret.
        name: String,
        /// The reason that its contents are invalid.
        reason: String,
    },
    /// Creating a CA failed.
    #[error("cannot create a CA: {0}")]
    Unmade(String),
    /// An API server request was rejected or not answered.
    #[error("cannot store the CA in the cluster: {0}")]
    Api(#[from] Fault),
}

/// The Secret and ConfigMap that store the mesh CA.
#[derive(Clone)]
pub struct TrustStore {
    secrets: Api<Secret>,
    bundles: Api<ConfigMap>,
    installation: Installation,
    name: String,
}

impl TrustStore {
    /// Creates a store for the Secret and the ConfigMap `name` in `namespace`.
    #[must_use]
    pub fn new(client: Client, namespace: &str, name: &str) -> Self {
        Self {
            secrets: Api::namespaced(client.clone(), namespace),
            bundles: Api::namespaced(client.clone(), namespace),
            installation: Installation {
                client,
                namespace: namespace.to_owned(),
            },
            name: name.to_owned(),
        }
    }

    /// Watches both objects. `seed` is for the jitter of retries.
    #[must_use]
    pub fn changes(&self, seed: u64) -> Changes {
        let object = |resource| self.installation.object(resource, &self.name);
        Changes::of(["secrets", "configmaps"].map(object), seed)
    }

    /// Returns whether an aggregator may have the CA in memory: one is Ready, or that is unknown.
    /// Without permission to list pods it would never be known, so that counts as no.
    pub async fn may_be_restored(&self) -> bool {
        let is_ready = |pod: &Pod| {
            let conditions = pod.status.iter().flat_map(|status| &status.conditions);
            conditions
                .flatten()
                .any(|condition| condition.type_ == "Ready" && condition.status == "True")
        };
        match self.installation.live_aggregators().await {
            Ok(pods) => pods.iter().any(is_ready),
            Err(fault) => !matches!(fault, Fault::Forbidden { .. }),
        }
    }

    /// Creates whichever of the two objects is missing, empty as in the manifests.
    ///
    /// # Errors
    /// If the API server refuses or does not answer.
    pub async fn recreate(&self) -> Result<(), TrustError> {
        let (mut secret, mut bundle) = (Secret::default(), ConfigMap::default());
        secret.metadata.name = Some(self.name.clone());
        bundle.metadata.name = Some(self.name.clone());
        let params = PostParams::default();
        let faults = [
            timed(TIMEOUT, self.secrets.create(&params, &secret))
                .await
                .err(),
            timed(TIMEOUT, self.bundles.create(&params, &bundle))
                .await
                .err(),
        ];
        let fault = faults
            .into_iter()
            .flatten()
            .find(|fault| *fault != Fault::AlreadyExists);
        fault.map_or(Ok(()), |fault| Err(fault.into()))
    }

    /// Reads the CA from the Secret, applies `change` and returns the result. `change` receives the
    /// current CA, or `None` if the Secret is empty, and may return a replacement. After a conflict
    /// with a concurrent writer, it is called again with that writer's CA.
    ///
    /// # Errors
    /// See [`TrustError`]. Data that is not a valid CA is never overwritten.
    pub async fn open<E: std::fmt::Display>(
        &self,
        change: impl Fn(Option<&KeptCa>) -> Result<Option<KeptCa>, E>,
    ) -> Result<KeptCa, TrustError> {
        let put = |secret: &mut Secret| {
            let kept = self.stored_ca(secret)?;
            let new = change(kept.as_ref()).map_err(|error| TrustError::Unmade(error.to_string()));
            let Some(new) = new? else {
                return Ok(false);
            };
            let annotations = &mut secret.metadata.annotations;
            set(annotations, ROTATION_ANNOTATION, new.rotation);
            let data = secret.data.get_or_insert_default();
            data.remove(NEXT_KEY);
            let texts = [(CERTIFICATES, new.certificates), (KEY, new.key)];
            let next = new.next_key.map(|key| (NEXT_KEY, key));
            data.extend(
                texts
                    .into_iter()
                    .chain(next)
                    .map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes()))),
            );
            Ok(true)
        };
        let (secret, _) = self.update(&self.secrets, "Secret", put).await?;
        let kept = self.stored_ca(&secret)?;
        kept.ok_or_else(|| self.garbage("it is empty"))
    }

    /// Publishes the CA certificates in the ConfigMap for agents, and the rotation progress for
    /// operators.
    ///
    /// # Errors
    /// See [`TrustError`].
    pub async fn publish(&self, ca: &KeptCa) -> Result<Published, TrustError> {
        let put = |bundle: &mut ConfigMap| {
            let before = bundle.clone();
            let annotations = &mut bundle.metadata.annotations;
            set(annotations, ROTATION_ANNOTATION, ca.rotation.clone());
            if ca.rotation.is_some() {
                set(annotations, ROTATE_ANNOTATION, None);
            }
            let data = bundle.data.get_or_insert_default();
            data.insert(CERTIFICATES.to_owned(), ca.certificates.clone());
            Ok(*bundle != before)
        };
        let (bundle, is_new) = self.update(&self.bundles, "ConfigMap", put).await?;
        let annotations = bundle.metadata.annotations.unwrap_or_default();
        let asked = annotations.get(ROTATE_ANNOTATION).cloned();
        Ok(Published { is_new, asked })
    }

    /// Reads an object, applies `change` and, if that returns `true`, writes it back under its
    /// resourceVersion. Retries on a conflict. Returns the object and whether it was written.
    async fn update<K>(
        &self,
        api: &Api<K>,
        kind: &'static str,
        change: impl Fn(&mut K) -> Result<bool, TrustError>,
    ) -> Result<(K, bool), TrustError>
    where
        K: Clone + std::fmt::Debug + Serialize + DeserializeOwned,
    {
        for _ in 0..TRIES_MAX {
            let read = timed(TIMEOUT, api.get(&self.name)).await;
            let mut object = read.map_err(|fault| self.missing(kind, fault))?;
            if !change(&mut object)? {
                return Ok((object, false));
            }
            let params = PostParams::default();
            match timed(TIMEOUT, api.replace(&self.name, &params, &object)).await {
                Ok(_) => return Ok((object, true)),
                Err(Fault::Conflict) => {}
                Err(fault) => return Err(fault.into()),
            }
        }
        Err(Fault::Conflict.into())
    }

    fn stored_ca(&self, secret: &Secret) -> Result<Option<KeptCa>, TrustError> {
        let Some(data) = secret.data.as_ref().filter(|data| !data.is_empty()) else {
            return Ok(None);
        };
        let text = |key: &str| {
            let text = data
                .get(key)
                .map(|bytes| String::from_utf8(bytes.0.clone()));
            text.transpose()
                .map_err(|_| self.garbage(format!("{key} is not valid UTF-8")))
        };
        let needed = |key: &str| text(key)?.ok_or_else(|| self.garbage(format!("no {key}")));
        let annotations = secret.metadata.annotations.as_ref();
        Ok(Some(KeptCa {
            certificates: needed(CERTIFICATES)?,
            key: needed(KEY)?,
            next_key: text(NEXT_KEY)?,
            rotation: annotations.and_then(|all| all.get(ROTATION_ANNOTATION).cloned()),
        }))
    }

    /// Builds the error for an unusable Secret, for callers that validate its contents further.
    pub fn garbage(&self, reason: impl std::fmt::Display) -> TrustError {
        TrustError::Garbage {
            name: self.name.clone(),
            reason: reason.to_string(),
        }
    }

    fn missing(&self, kind: &'static str, fault: Fault) -> TrustError {
        match fault {
            Fault::NotFound => TrustError::Missing {
                kind,
                name: self.name.clone(),
                namespace: self.installation.namespace.clone(),
            },
            fault => fault.into(),
        }
    }
}

/// Sets an annotation; `None` removes it.
fn set(annotations: &mut Option<BTreeMap<String, String>>, key: &str, value: Option<String>) {
    match (value, annotations) {
        (Some(value), annotations) => {
            let annotations = annotations.get_or_insert_default();
            annotations.insert(key.to_owned(), value);
        }
        (None, Some(annotations)) => {
            annotations.remove(key);
        }
        (None, None) => {}
    }
}

impl std::fmt::Debug for KeptCa {
    /// Omits the private keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeptCa")
            .field("certificates", &self.certificates)
            .field("rotation", &self.rotation)
            .finish_non_exhaustive()
    }
}
