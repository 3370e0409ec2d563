//! Backs up and restores etcd, in a cluster with one member.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::ControlPlane;
use crate::binary::Component;
use crate::http::{http_post, json_of};
use crate::process::output_of;

impl ControlPlane {
    /// Copies etcd's data directory, as a disk snapshot does.
    ///
    /// # Errors
    /// When etcd has several members, or the copy fails.
    pub fn back_up_etcd(&self) -> Result<()> {
        ensure!(self.servers.len() == 1, "etcd has several members");
        let mut copy = Command::new("cp");
        copy.args(["-a", "etcd", "etcd-backup"]);
        self.etcd()?.freeze()?;
        let copied = output_of(copy.current_dir(self.first_server().folder()));
        self.etcd()?.thaw()?;
        copied.map(drop)
    }

    /// Restarts the control plane on that copy, without a revision bump. Kubelets keep running.
    ///
    /// # Errors
    /// When there is no copy, or the API server does not return.
    pub async fn restore_etcd(&self) -> Result<()> {
        let server = self.first_server();
        let storage = [Component::Etcd, Component::ApiServer];
        let controllers = [Component::ControllerManager, Component::Scheduler];
        for component in storage.iter().chain(&controllers).rev() {
            server.service(component.name())?.kill()?;
        }
        let data = server.folder().join("etcd");
        std::fs::remove_dir_all(&data)?;
        std::fs::rename(server.folder().join("etcd-backup"), data)?;
        for components in [storage, controllers] {
            for component in components {
                server.restart_service(component.name())?;
            }
            self.wait_ready(server).await?;
        }
        Ok(())
    }

    /// Raises etcd's revision by writing a scratch key `writes` times. Returns the new revision.
    ///
    /// # Errors
    /// When a write fails.
    pub async fn raise_etcd_revision(&self, writes: u64) -> Result<u64> {
        let (put, mut revision) = (json!({ "key": "c2NyYXRjaA==" }), 0);
        for _ in 0..writes {
            let answer = json_of(&http_post(self.etcd_address(), "/v3/kv/put", &put).await?)?;
            let text = answer["header"]["revision"].as_str();
            revision = text
                .with_context(|| format!("a write failed: {answer}"))?
                .parse()?;
        }
        Ok(revision)
    }

    /// Drops etcd's history before `revision`.
    ///
    /// # Errors
    /// When etcd refuses.
    pub async fn compact_etcd(&self, revision: u64) -> Result<()> {
        let body = json!({ "revision": revision });
        let answer = json_of(&http_post(self.etcd_address(), "/v3/kv/compaction", &body).await?)?;
        ensure!(
            answer.get("code").is_none(),
            "the compaction failed: {answer}"
        );
        Ok(())
    }
}
