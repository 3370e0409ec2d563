//! Finds and moves the leaders of etcd and of the controller managers.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::ControlPlane;
use crate::binary::Component;
use crate::host::Host;
use crate::http::{http_post, json_of};
use crate::wait::eventually;

/// An election takes a few seconds on an idle machine.
const DEADLINE: Duration = Duration::from_mins(2);
const LEASE: &str = "kube-controller-manager";

impl ControlPlane {
    /// The host of etcd's leader.
    ///
    /// # Errors
    /// When a member does not answer, or none leads.
    pub async fn etcd_leader(&self) -> Result<&Host> {
        for server in &self.servers {
            let status = self.call_etcd(server, "status", json!({})).await?;
            if status["leader"] == status["header"]["member_id"] {
                return Ok(server);
            }
        }
        bail!("etcd has no leader")
    }

    /// Makes the member on `server` etcd's leader.
    ///
    /// # Errors
    /// When it does not lead within two minutes.
    pub async fn move_etcd_leader(&self, server: &Host) -> Result<()> {
        eventually(DEADLINE, "etcd's leader to move", async || {
            let leader = self.etcd_leader().await?;
            if leader.name() == server.name() {
                return Ok(Some(()));
            }
            let status = self.call_etcd(server, "status", json!({})).await?;
            let target = json!({ "targetID": status["header"]["member_id"] });
            self.call_etcd(leader, "transfer-leadership", target)
                .await?;
            Ok(None)
        })
        .await
    }

    /// The host that the controller managers' Lease names. It may have lost power since.
    ///
    /// # Errors
    /// When the Lease cannot be read from `server`, or has no holder.
    pub async fn controller_manager_leader(&self, server: &Host) -> Result<&Host> {
        let lease = self.system_leases(server).await?.get(LEASE).await?;
        let holder = lease.spec.and_then(|spec| spec.holder_identity);
        let holder = holder.unwrap_or_default();
        let (name, _) = holder.split_once('_').context("the Lease has no holder")?;
        let found = self.servers.iter().find(|server| server.name() == name);
        found.with_context(|| format!("{holder} is not a control-plane node"))
    }

    /// Makes the controller manager on `server` the active one. The others restart.
    ///
    /// # Errors
    /// When it does not lead within two minutes.
    pub async fn move_controller_manager(&self, server: &Host) -> Result<()> {
        let leads = async || {
            let leader = self.controller_manager_leader(server).await?;
            ensure!(leader.name() == server.name(), "{} leads", leader.name());
            Ok(Some(()))
        };
        if leads().await.is_ok() {
            return Ok(());
        }
        self.signal_other_controller_managers(server, Signal::STOP)?;
        let release = Patch::Merge(json!({ "spec": { "holderIdentity": "" } }));
        let leases = self.system_leases(server).await?;
        eventually(DEADLINE, "the controller manager to lead", async || {
            // A renewal that was already on its way can undo the release.
            let holder = self.controller_manager_leader(server).await;
            if holder.is_ok_and(|holder| holder.name() != server.name()) {
                leases
                    .patch(LEASE, &PatchParams::default(), &release)
                    .await?;
            }
            leads().await
        })
        .await?;
        self.signal_other_controller_managers(server, Signal::KILL)
    }

    fn signal_other_controller_managers(&self, spared: &Host, signal: Signal) -> Result<()> {
        let command = Component::ControllerManager.command()?;
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let words: Vec<_> = words.filter_map(|word| word.to_str()).collect();
        let mut others = self.nodes();
        others.truncate(self.servers.len());
        others.retain(|node| node.name() != spared.name());
        others
            .iter()
            .try_for_each(|node| node.signal(&words, signal))
    }

    async fn system_leases(&self, server: &Host) -> Result<Api<Lease>> {
        let client = self.client_at(server).await?;
        Ok(Api::namespaced(client, "kube-system"))
    }

    /// Calls etcd's maintenance API through its JSON gateway.
    async fn call_etcd(&self, member: &Host, method: &str, body: Value) -> Result<Value> {
        let address = (member.address(), self.ports.etcd).into();
        let path = format!("/v3/maintenance/{method}");
        let answer = json_of(&http_post(address, &path, &body).await?)?;
        ensure!(answer.get("code").is_none(), "{path} failed: {answer}");
        Ok(answer)
    }
}
