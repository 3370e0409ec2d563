//! The settings of the fencing method `Proxmox`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{OBJECT_NAME, UUID};

/// A Proxmox VE cluster or single host, and its virtual machines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Proxmox {
    /// A Secret in swimlet's namespace with the keys tokenID (USER@REALM!NAME), tokenSecret and
    /// ca.crt. The hosts' certificates are always verified against ca.crt.
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub secret_name: String,
    /// The https URLs of hosts of one cluster, with the port 8006. The fencer uses the first that
    /// answers and has quorum.
    #[schemars(
        length(min = 1, max = 8),
        inner(length(max = 512), pattern(r"^https://[^/@?#\s]+/?$")),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub urls: Vec<String>,
    /// The virtual machine of each node. The method does not apply to other nodes.
    #[schemars(
        length(min = 1, max = 5000),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["node"])
    )]
    pub targets: Vec<ProxmoxTarget>,
}

/// The virtual machine of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProxmoxTarget {
    /// The Node's name.
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub node: String,
    /// The ID of the QEMU virtual machine, on any host of the cluster.
    #[schemars(with = "i32", range(min = 100, max = 999999999))]
    pub vmid: u32,
    /// The UUID that the virtual machine's option smbios1 must have. Defaults to the Node's
    /// status.nodeInfo.systemUUID.
    #[serde(rename = "systemUUID")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(UUID))]
    pub system_uuid: Option<String>,
}
