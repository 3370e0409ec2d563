//! How long DNS caches keep the addresses of a headless Service's pods.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::Api;

use crate::cluster::Cluster;

/// The default `ttl` of CoreDNS's plugin `kubernetes`. Its plugin `cache` keeps no record for less.
pub(super) const SHORT_TTL_S: u64 = 5;
/// The `ttl` in kubeadm's Corefile.
const ASSUMED_TTL_S: u64 = 30;

/// The lifetime of the cluster's DNS records.
#[derive(Clone, Copy)]
pub(super) enum Ttl {
    Configured(u64),
    /// The cluster has no Corefile that can be read.
    Assumed,
}

impl Ttl {
    pub(super) async fn gather(cluster: &Cluster) -> Self {
        let maps = Api::<ConfigMap>::namespaced(cluster.client.clone(), "kube-system");
        let map = cluster.call(maps.get("coredns")).await.ok();
        let seconds = map.and_then(|map| configured_s(map.data?.get("Corefile")?));
        seconds.map_or(Self::Assumed, Self::Configured)
    }

    pub(super) const fn seconds(self) -> u64 {
        match self {
            Self::Configured(seconds) => seconds,
            Self::Assumed => ASSUMED_TTL_S,
        }
    }

    pub(super) fn describe(self) -> String {
        let source = match self {
            Self::Configured(_) => "by CoreDNS's ttl",
            Self::Assumed => "assuming kubeadm's ttl, as no Corefile could be read",
        };
        format!(
            "Behind a headless Service, DNS can return a lost pod's address for {} s more ({source}), \
             and clients may keep it longer.",
            self.seconds()
        )
    }
}

/// Reads the `ttl` in the block of the plugin `kubernetes`. Other plugins have one too.
fn configured_s(corefile: &str) -> Option<u64> {
    let mut lines = corefile.lines().map(|line| {
        let code = line.split('#').next().unwrap_or_default();
        Vec::from_iter(code.split_whitespace())
    });
    let plugin = lines.find(|words| words.first() == Some(&"kubernetes"))?;
    let has_block = plugin.last() == Some(&"{");
    let mut block = lines.take_while(|words| has_block && words.first() != Some(&"}"));
    let Some(option) = block.find(|words| words.first() == Some(&"ttl")) else {
        return Some(SHORT_TTL_S);
    };
    let seconds: u16 = option.get(1)?.parse().ok()?;
    Some(SHORT_TTL_S.max(seconds.into()))
}
