//! Member identity: the one name that a member's certificate allows it to use.

use std::fmt;
use std::hash::Hasher;
use std::str::FromStr;

use bincode::{Decode, Encode};
use siphasher::sip::SipHasher24;

use crate::name::{CLUSTER_ID_BYTES_MAX, ClusterId, NameError, NodeName};

/// A member's role in the mesh, as stated in its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Role {
    /// Runs on a node and represents it in the mesh.
    Agent,
    /// Collects failure reports and may request verification. It represents no node.
    Aggregator,
}

/// A member's full name: cluster, role and node (or pod) name.
///
/// Written as a SPIFFE ID, `spiffe://CLUSTER/node/NAME` or
/// `spiffe://CLUSTER/aggregator/NAME`, it is the URI SAN of the member's certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    /// The cluster; a member of another cluster is refused.
    pub cluster: ClusterId,
    /// The member's role: agent or aggregator.
    pub role: Role,
    /// The node's name, or the aggregator's pod name.
    pub name: NodeName,
}

/// A 64-bit keyed hash of a member's role and name: how frames and tables call a member.
///
/// `SipHash-2-4`, keyed by the cluster id, so every member of a cluster computes
/// the same key. With 15,000 names two keys collide with a probability below
/// 10⁻¹¹; the later of two colliding members is refused at join.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberKey(pub u64);

/// An error parsing a member identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// Not of the form `spiffe://CLUSTER/ROLE/NAME`.
    #[error(
        "{uri:?} is not of the form spiffe://CLUSTER/node/NAME or spiffe://CLUSTER/aggregator/NAME"
    )]
    Form {
        /// The refused URI, cut to 128 characters.
        uri: String,
    },
    /// Cluster or name break their rules.
    #[error("the identity's {0}")]
    Name(#[from] NameError),
}

impl Role {
    /// The path segment that stands for the role in a SPIFFE ID.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Agent => "node",
            Self::Aggregator => "aggregator",
        }
    }
}

impl Identity {
    /// Returns the key that identifies this member in frames and member tables.
    #[must_use]
    pub fn key(&self) -> MemberKey {
        MemberKey::of(&self.cluster, self.role, &self.name)
    }
}

impl MemberKey {
    /// The key of the member with this role and name in this cluster.
    #[must_use]
    pub fn of(cluster: &ClusterId, role: Role, name: &NodeName) -> Self {
        let seed = {
            let mut hasher = SipHasher24::new_with_keys(0, 0);
            hasher.write(cluster.as_str().as_bytes());
            hasher.finish()
        };
        let mut hasher = SipHasher24::new_with_keys(seed, 0);
        hasher.write(role.as_str().as_bytes());
        hasher.write_u8(b'/');
        hasher.write(name.as_str().as_bytes());
        Self(hasher.finish())
    }
}

/// Returns the trust domain of a group of pods outside the host mesh. It differs from the cluster's
/// own, so the host mesh of any release refuses the group's certificates.
///
/// # Panics
/// Unless `group` is a DNS label of at most 46 bytes.
#[must_use]
#[expect(
    clippy::expect_used,
    reason = "the text is short, and has only valid characters"
)]
pub fn trust_domain_of(group: &'static str, cluster: &ClusterId) -> ClusterId {
    let mut domain = format!("{group}.{cluster}");
    if domain.len() > CLUSTER_ID_BYTES_MAX {
        let name: NodeName = group.parse().expect("a valid name");
        let hash = MemberKey::of(cluster, Role::Agent, &name).0;
        domain = format!("{group}.{hash:016x}");
    }
    domain.parse().expect("a valid trust domain")
}

/// Returns the identity in a group's trust domain that corresponds to one in the host mesh.
///
/// # Panics
/// As for [`trust_domain_of`].
#[must_use]
pub fn identity_in(group: &'static str, host: &Identity) -> Identity {
    Identity {
        cluster: trust_domain_of(group, &host.cluster),
        ..host.clone()
    }
}

impl FromStr for Identity {
    type Err = IdentityError;

    fn from_str(uri: &str) -> Result<Self, IdentityError> {
        let form = || IdentityError::Form {
            uri: uri.chars().take(128).collect(),
        };
        let rest = uri.strip_prefix("spiffe://").ok_or_else(form)?;
        let mut parts = rest.splitn(3, '/');
        let (Some(cluster), Some(role), Some(name)) = (parts.next(), parts.next(), parts.next())
        else {
            return Err(form());
        };
        let role = match role {
            "node" => Role::Agent,
            "aggregator" => Role::Aggregator,
            _ => return Err(form()),
        };
        Ok(Self {
            cluster: cluster.parse()?,
            role,
            name: name.parse()?,
        })
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "spiffe://{}/{}/{}",
            self.cluster,
            self.role.as_str(),
            self.name
        )
    }
}

impl fmt::Debug for MemberKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(uri: &str) -> Identity {
        uri.parse().unwrap()
    }

    #[test]
    fn anything_else_is_refused() {
        for uri in [
            "",
            "spiffe://",
            "https://prod/node/a",
            "spiffe://prod/node",
            "spiffe://prod/node/",
            "spiffe://prod/kubelet/a",
            "spiffe://prod/node/a/b",
            "spiffe://PROD/node/a",
        ] {
            assert!(uri.parse::<Identity>().is_err(), "{uri}");
        }
    }

    #[test]
    fn keys_differ_by_cluster_role_and_name() {
        let keys = [
            identity("spiffe://a/node/x").key(),
            identity("spiffe://b/node/x").key(),
            identity("spiffe://a/aggregator/x").key(),
            identity("spiffe://a/node/y").key(),
        ];
        for (i, key) in keys.iter().enumerate() {
            assert!(!keys[..i].contains(key));
        }
        // Frozen: members of two releases must agree on it.
        assert_eq!(keys[0], MemberKey(0x9041_1e40_0c63_32fe));
    }
}
