//! Tests the fake API server through the kube client, over real HTTP.

#[cfg(test)]
mod faults;
#[cfg(test)]
mod kubelet;
#[cfg(test)]
mod support;
