//! The ConfigMap that stores the record.
//!
//! The ConfigMap with the settings owns it, so an uninstall deletes both. If the record were in the
//! manifests, a rollback to a release without it would delete it. Re-creating the settings deletes the
//! record too, and the leader then restores it from memory.

use std::sync::Mutex;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, PostParams};
use kube::{Client, Resource};
use swimlet_api::v1::history::{CONFIG_MAP, History, KEY};
use swimlet_kube_io::timed;
use swimlet_protocol::{Moment, lock};

use super::Recorder;

/// The limit for each call to the API server.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

const SETTINGS: &str = "swimlet";

pub(crate) struct Store {
    maps: Api<ConfigMap>,
    /// The last known owner. It stays while the settings are missing, because a record that was restored
    /// without one would outlive an uninstall.
    owners: Option<Vec<OwnerReference>>,
}

impl Store {
    pub(crate) fn new(client: Client, namespace: &str) -> Self {
        Self {
            maps: Api::namespaced(client, namespace),
            owners: None,
        }
    }

    /// Reads the record, and writes it if that is due. A write carries the resourceVersion of its read,
    /// so a former leader overwrites nothing.
    pub(crate) async fn sync(
        &mut self,
        recorder: &Mutex<Recorder>,
        now: Moment,
    ) -> anyhow::Result<()> {
        let found = timed(TIMEOUT, self.maps.get_opt(CONFIG_MAP)).await?;
        let exists = found.is_some();
        let mut map = found.unwrap_or_default();
        self.owners = map.metadata.owner_references.take().or(self.owners.take());
        let data = map.data.get_or_insert_default();
        let stored = History::parse(data).map_err(anyhow::Error::msg)?;
        let Some(record) = lock(recorder).handle_stored(now, stored) else {
            return Ok(());
        };
        data.insert(KEY.to_owned(), serde_json::to_string(&record)?);
        if let Ok(settings) = timed(TIMEOUT, self.maps.get(SETTINGS)).await {
            self.owners = settings.owner_ref(&()).map(|owner| vec![owner]);
        }
        map.metadata.name = Some(CONFIG_MAP.to_owned());
        map.metadata.owner_references.clone_from(&self.owners);
        let params = PostParams::default();
        if exists {
            timed(TIMEOUT, self.maps.replace(CONFIG_MAP, &params, &map)).await?;
        } else {
            timed(TIMEOUT, self.maps.create(&params, &map)).await?;
        }
        Ok(())
    }
}
