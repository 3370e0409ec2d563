//! Recognizes the tool that writes the kubelets' configuration and the controller managers' flags.

use super::node_leases::LeaseFacts;
use super::nodes::NodeFacts;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Installer {
    ClusterApi,
    Kubespray,
    /// kubeadm, which a tool that leaves no known sign may run.
    Kubeadm,
    Unknown,
}

impl Installer {
    pub(super) fn of(nodes: Option<&[NodeFacts]>, leases: &LeaseFacts) -> Self {
        let mut nodes = nodes.into_iter().flatten();
        match &leases.kubeadm {
            _ if nodes.any(|node| node.is_of_cluster_api) => Self::ClusterApi,
            Some(Ok(kubeadm)) if kubeadm.has_kubespray_paths => Self::Kubespray,
            Some(Ok(_)) => Self::Kubeadm,
            _ => Self::Unknown,
        }
    }

    /// Where a kubelet's setting must be made to last.
    pub(super) const fn kubelet_settings(self) -> &'static str {
        match self {
            Self::ClusterApi => "the bootstrap configuration of Cluster API's machines",
            Self::Kubespray => {
                "Kubespray's kubelet_config_extra_args, for /etc/kubernetes/kubelet-config.yaml"
            }
            Self::Kubeadm => "the ConfigMap kubelet-config and /var/lib/kubelet/config.yaml",
            Self::Unknown => "the kubelets' configuration",
        }
    }

    /// The sign of a tool that overwrites kubeadm's ConfigMaps, and where it keeps the flags.
    pub(super) const fn over_kubeadm(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::ClusterApi => Some((
                "Nodes have Cluster API's annotation",
                "the KubeadmControlPlane",
            )),
            Self::Kubespray => Some((
                "kubeadm-config has Kubespray's certificate directory",
                "kube_controller_node_monitor_grace_period or kube_kubeadm_controller_extra_args",
            )),
            Self::Kubeadm | Self::Unknown => None,
        }
    }
}
