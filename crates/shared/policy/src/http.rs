//! The settings of the fencing method `HTTP`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::OBJECT_NAME;

/// The pattern of what follows a target's URL: nothing, a path or a query.
const PATH: &str = r"^([/?][^#\s]*)?$";
/// The pattern of a JSON Pointer (RFC 6901) to a field.
const FIELD: &str = "^/";

/// Devices with the same JSON API, such as smart plugs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "self.authentication == 'None' || has(self.secretName)",
    "message": "authentication needs a secretName",
}]))]
pub struct Http {
    /// A Secret in swimlet's namespace with the keys that the authentication needs, and ca.crt for
    /// https. A Secret with ca.crt is never used for http.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// None; Basic or Digest (SHA-256), with the Secret's username and password; or Bearer, with
    /// its token.
    #[serde(default)]
    pub authentication: HttpAuthentication,
    /// The GET request whose answer has both the device's identity and the power state.
    pub status: HttpStatus,
    /// Settings without which the device may switch on by itself. While one differs, the device
    /// fails its check, and its off is no proof.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4), extend("x-kubernetes-list-type" = "atomic"))]
    pub required_settings: Vec<HttpSetting>,
    /// The request that cuts the power. It must not toggle it, because it may be repeated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power_off: Option<HttpCommand>,
    /// The request that restores the power.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power_on: Option<HttpCommand>,
    /// The device of each node. The method does not apply to other nodes.
    #[schemars(
        length(min = 1, max = 5000),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["node"])
    )]
    pub targets: Vec<HttpTarget>,
}

/// How requests are authenticated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HttpAuthentication {
    /// Not at all.
    #[default]
    None,
    /// RFC 7617.
    Basic,
    /// RFC 7616, with SHA-256.
    Digest,
    /// RFC 6750.
    Bearer,
}

/// The request that reads the power state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HttpStatus {
    /// The path and query after the target's URL. Put credentials into the Secret.
    #[serde(default)]
    #[schemars(length(max = 512), pattern(PATH))]
    pub path: String,
    /// A JSON Pointer to the field that must have the target's identity, such as /sys/mac.
    #[schemars(length(max = 128), pattern(FIELD))]
    pub identity_field: String,
    /// A JSON Pointer to the power state, such as /relays/0/ison.
    #[schemars(length(max = 128), pattern(FIELD))]
    pub power_field: String,
    /// The value, as text, that means that the machine must boot to run again. Any other string,
    /// number or boolean means on.
    #[schemars(length(min = 1, max = 128))]
    pub off_value: String,
    /// A JSON Pointer to the measured load in watts, such as /switch:0/apower. If it is set, the
    /// machine is off only below 1 W, because a welded relay reports off while its load runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128), pattern(FIELD))]
    pub watts_field: Option<String>,
}

/// A value that a device must report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HttpSetting {
    /// The path and query of a GET request, after the target's URL.
    #[serde(default)]
    #[schemars(length(max = 512), pattern(PATH))]
    pub path: String,
    /// A JSON Pointer to the setting.
    #[schemars(length(max = 128), pattern(FIELD))]
    pub field: String,
    /// The value, as text.
    #[schemars(length(min = 1, max = 128))]
    pub value: String,
}

/// A request that switches the power.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HttpCommand {
    /// GET, POST, PUT or PATCH.
    #[serde(default)]
    pub method: HttpMethod,
    /// The path and query after the target's URL. Put credentials into the Secret.
    #[serde(default)]
    #[schemars(length(max = 512), pattern(PATH))]
    pub path: String,
    /// The body, which is sent as application/json.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 1024))]
    pub body: String,
}

/// The method of an HTTP request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum HttpMethod {
    /// GET.
    #[default]
    Get,
    /// POST.
    Post,
    /// PUT.
    Put,
    /// PATCH.
    Patch,
}

/// The device of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HttpTarget {
    /// The Node's name.
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub node: String,
    /// The device's URL, to which each request's path is appended. http needs the risk Unencrypted
    /// in acceptRisks.
    #[schemars(length(max = 512), pattern(r"^https?://[^/@?#\s]+(/[^?#\s]*)?$"))]
    pub url: String,
    /// What the device must report in identityField, such as its MAC address.
    #[schemars(length(min = 1, max = 128))]
    pub identity: String,
    /// Replaces the method's Secret for this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(OBJECT_NAME))]
    pub secret_name: Option<String>,
}
