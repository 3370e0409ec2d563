//! Authentication of ServiceAccount tokens through the TokenReview API.

use std::time::Duration;

use k8s_openapi::api::authentication::v1::{
    TokenReview, TokenReviewSpec, TokenReviewStatus, UserInfo,
};
use kube::Client;
use kube::api::{Api, PostParams};
use swimlet_judge::NodeRef;
use swimlet_protocol::NodeName;

use crate::connection::fault::{Fault, timed};
use crate::objects::node::NodeView;

/// The timeout for one call.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The `extra` key for the node of the token's pod (`ServiceAccountTokenPodNodeInfo`, since
/// Kubernetes 1.30).
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
/// The `extra` key for that Node's UID at the time the token was issued.
const NODE_UID: &str = "authentication.kubernetes.io/node-uid";

/// The reason that a token was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The API server rejected the token, or it is for another audience.
    #[error(
        "the token was rejected: {0}; a pod's token becomes invalid when the pod or its Node is \
         deleted"
    )]
    Unknown(String),
    /// The token belongs to another account.
    #[error("the token belongs to {found}, expected {expected}")]
    OtherAccount {
        /// The account that the token belongs to.
        found: String,
        /// The expected account.
        expected: String,
    },
    /// The token is not bound to a pod on a node.
    #[error("the token is not bound to a pod on a node; mount it as a projected volume")]
    Unbound,
    /// The token's Node was deleted.
    #[error(
        "Node {0:?} was deleted; restart its kubelet to register it again, or shut down the \
         machine"
    )]
    Deleted(String),
    /// The token's Node was deleted, and a new one has its name.
    #[error(
        "the token belongs to a Node {0:?} that was deleted and created again; the new Node's \
         kubelet issues a new token within an hour"
    )]
    Replaced(String),
    /// The request to the API server failed.
    #[error("the TokenReview failed: {0}")]
    Unreviewed(Fault),
}

/// Authenticates a token for `audience` with a TokenReview and returns its user.
///
/// # Errors
/// [`TokenError::Unknown`] and [`TokenError::Unreviewed`].
pub async fn review(client: &Client, token: &str, audience: &str) -> Result<UserInfo, TokenError> {
    let review = TokenReview {
        spec: TokenReviewSpec {
            token: Some(token.to_owned()),
            audiences: Some(vec![audience.to_owned()]),
        },
        ..TokenReview::default()
    };
    let api: Api<TokenReview> = Api::all(client.clone());
    let params = PostParams::default();
    let answer = timed(TIMEOUT, api.create(&params, &review)).await;
    let answer = answer.map_err(TokenError::Unreviewed)?;
    accepted(answer.status.unwrap_or_default(), audience)
}

/// Returns the token's user, if the review authenticated it for `audience`.
pub(crate) fn accepted(status: TokenReviewStatus, audience: &str) -> Result<UserInfo, TokenError> {
    let audiences = status.audiences.unwrap_or_default();
    if status.authenticated != Some(true) {
        let why = status.error.unwrap_or_else(|| "it is not valid".to_owned());
        return Err(TokenError::Unknown(why));
    }
    // An authenticator without audience support returns none. The token is then meant for the API
    // server, and must not be accepted here.
    if !audiences.iter().any(|known| known == audience) {
        let why = format!("it was not issued for the audience {audience:?}");
        return Err(TokenError::Unknown(why));
    }
    Ok(status.user.unwrap_or_default())
}

/// Returns the Node of the pod to which a token of `account` is bound, as of the token's issue.
/// [`is_there`] checks that it still exists.
///
/// # Errors
/// [`TokenError::OtherAccount`], [`TokenError::Unbound`] and [`TokenError::Deleted`].
pub fn node_of(user: &UserInfo, account: &str) -> Result<NodeRef, TokenError> {
    let found = user.username.as_deref().unwrap_or_default();
    if found != account {
        return Err(TokenError::OtherAccount {
            found: found.to_owned(),
            expected: account.to_owned(),
        });
    }
    let only = |key: &str| match user.extra.as_ref()?.get(key)?.as_slice() {
        [value] if !value.is_empty() => Some(value.as_str()),
        _ => None,
    };
    let name = only(NODE_NAME).and_then(|name| name.parse().ok());
    let name: NodeName = name.ok_or(TokenError::Unbound)?;
    match only(NODE_UID) {
        Some(uid) => Ok(NodeRef {
            name,
            uid: uid.into(),
        }),
        // The Node did not exist when the token was issued.
        None => Err(TokenError::Deleted(name.to_string())),
    }
}

/// Checks that this Node still exists with the same UID. A token cannot prove that, because a
/// machine may outlive its Node.
///
/// # Errors
/// [`TokenError::Deleted`], [`TokenError::Replaced`] and [`TokenError::Unreviewed`].
pub async fn is_there(client: &Client, node: &NodeRef) -> Result<(), TokenError> {
    let nodes: Api<NodeView> = Api::all(client.clone());
    let name = node.name.to_string();
    match timed(TIMEOUT, nodes.get(&name)).await {
        Ok(found) if found.metadata.uid.as_deref() == Some(node.uid.as_str()) => Ok(()),
        Ok(_) => Err(TokenError::Replaced(name)),
        Err(Fault::NotFound) => Err(TokenError::Deleted(name)),
        Err(fault) => Err(TokenError::Unreviewed(fault)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const ACCOUNT: &str = "system:serviceaccount:swimlet-system:swimlet-agent";

    #[test]
    fn only_a_bound_token_of_the_agents_account_identifies_a_node() {
        let user = |username: &str, nodes: &[&str]| UserInfo {
            username: Some(username.to_owned()),
            extra: Some(BTreeMap::from([
                (
                    NODE_NAME.to_owned(),
                    nodes.iter().map(|node| (*node).to_owned()).collect(),
                ),
                (NODE_UID.to_owned(), vec!["uid-1".to_owned()]),
            ])),
            ..UserInfo::default()
        };
        let node = |user: &UserInfo| node_of(user, ACCOUNT);
        let mut known = user(ACCOUNT, &["node-1"]);
        let found = node(&known).unwrap();
        assert_eq!(
            (found.name.as_str(), found.uid.as_str()),
            ("node-1", "uid-1")
        );
        known.extra.as_mut().unwrap().remove(NODE_UID);
        assert_eq!(node(&known), Err(TokenError::Deleted("node-1".to_owned())));
        for nodes in [&[][..], &[""], &["a", "b"], &["Not A Name"]] {
            assert_eq!(node(&user(ACCOUNT, nodes)), Err(TokenError::Unbound));
        }
        assert_eq!(
            node(&UserInfo {
                username: Some(ACCOUNT.to_owned()),
                ..UserInfo::default()
            }),
            Err(TokenError::Unbound)
        );
        let other = "system:serviceaccount:default:swimlet-agent";
        let refused = node(&user(other, &["node-1"]));
        assert!(matches!(refused, Err(TokenError::OtherAccount { .. })));
    }
}
