//! ServiceAccount tokens, token reviews and the pod proxy.

use std::collections::VecDeque;
use std::sync::Mutex;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{Method, StatusCode, Uri, header};
use jiff::{SignedDuration, Timestamp};
use kube::{Client, Config};
use serde_json::{Value, json};
use swimlet_protocol::lock;

use crate::error::{ApiError, json_response};
use crate::requests::{RequestRecord, Verb};
use crate::resource::Resource;
use crate::store::Store;

/// The number of tokens to keep. The oldest is evicted first.
const TOKENS_MAX: usize = 1_024;
/// The shortest token lifetime that a client may request (`validateTokenRequest`).
const SECONDS_MIN: i64 = 600;
/// The default token lifetime.
const SECONDS_DEFAULT: i64 = 3_600;

/// A request that this module handles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// POST `…/serviceaccounts/NAME/token`.
    TokenRequest { namespace: String, account: String },
    /// POST `tokenreviews`.
    TokenReview,
    /// POST `subjectaccessreviews`.
    AccessReview,
    /// `…/pods/NAME:PORT/proxy/PATH`.
    Proxy {
        namespace: String,
        pod: String,
        port: String,
        path: String,
    },
}

/// The issued tokens.
#[derive(Debug, Default)]
pub(crate) struct Tokens(Mutex<VecDeque<Token>>);

#[derive(Clone, Debug)]
struct Token {
    text: String,
    username: String,
    namespace: String,
    audiences: Vec<String>,
    /// The pod that the token is bound to, and its node.
    extra: Value,
    expires: Timestamp,
}

impl Call {
    /// The call that a request makes, if it is one of these.
    pub(crate) fn of(method: &Method, uri: &Uri) -> Option<Self> {
        let parts: Vec<&str> = uri.path().trim_start_matches('/').split('/').collect();
        match parts.as_slice() {
            [
                "api",
                "v1",
                "namespaces",
                namespace,
                "pods",
                target,
                "proxy",
                path @ ..,
            ] => {
                let (pod, port) = target.split_once(':').unwrap_or((target, "80"));
                let query = uri.query().map(|query| format!("?{query}"));
                Some(Self::Proxy {
                    namespace: (*namespace).to_owned(),
                    pod: pod.to_owned(),
                    port: port.to_owned(),
                    path: format!("/{}{}", path.join("/"), query.unwrap_or_default()),
                })
            }
            _ if method != Method::POST => None,
            [
                "api",
                "v1",
                "namespaces",
                namespace,
                "serviceaccounts",
                account,
                "token",
            ] => Some(Self::TokenRequest {
                namespace: (*namespace).to_owned(),
                account: (*account).to_owned(),
            }),
            ["apis", "authentication.k8s.io", "v1", "tokenreviews"] => Some(Self::TokenReview),
            ["apis", "authorization.k8s.io", "v1", "subjectaccessreviews"] => {
                Some(Self::AccessReview)
            }
            _ => None,
        }
    }

    /// The request's log entry, against which injected faults are matched.
    pub(crate) fn record(&self, method: &Method, user_agent: &str) -> RequestRecord {
        let own = |text: &str| Some(text.to_owned());
        let (resource, subresource, namespace, name) = match self {
            Self::TokenRequest { namespace, account } => (
                "serviceaccounts",
                own("token"),
                own(namespace),
                own(account),
            ),
            Self::TokenReview => ("tokenreviews", None, None, None),
            Self::AccessReview => ("subjectaccessreviews", None, None, None),
            Self::Proxy { namespace, pod, .. } => ("pods", own("proxy"), own(namespace), own(pod)),
        };
        RequestRecord {
            verb: if method == Method::GET {
                Verb::Get
            } else {
                Verb::Create
            },
            resource: resource.to_owned(),
            subresource,
            namespace,
            name,
            query: String::new(),
            user_agent: user_agent.to_owned(),
            code: 0,
        }
    }

    /// Handles the request.
    pub(crate) async fn answer(
        &self,
        store: &Store,
        tokens: &Tokens,
        parts: &Parts,
        body: Bytes,
    ) -> Response {
        let review = || {
            serde_json::from_slice::<Value>(&body)
                .map_err(|error| ApiError::bad_request(format!("the body is not JSON: {error}")))
        };
        let answer = match self {
            Self::TokenRequest { namespace, account } => {
                review().and_then(|asked| tokens.issue(store, namespace, account, asked))
            }
            Self::TokenReview => review().map(|asked| tokens.review(asked)),
            // The fake API server has no authorization, so it allows everything.
            Self::AccessReview => review().map(|mut asked| {
                asked["status"] =
                    json!({"allowed": true, "reason": "the fake API server allows everything"});
                asked
            }),
            Self::Proxy {
                namespace,
                pod,
                port,
                path,
            } => {
                let passed = pass_on(store, (namespace, pod), port, path, parts, body).await;
                return passed.unwrap_or_else(IntoResponse::into_response);
            }
        };
        match answer {
            Ok(document) => json_response(StatusCode::CREATED, &document),
            Err(refusal) => refusal.into_response(),
        }
    }
}

impl Tokens {
    /// Whether to accept a request with this `Authorization` header. Anonymous requests are accepted. A token must have
    /// been issued here and must not have expired.
    pub(crate) fn admit(&self, credential: &str) -> bool {
        credential
            .strip_prefix("Bearer ")
            .is_none_or(|token| self.live(token.trim()).is_some())
    }

    fn live(&self, text: &str) -> Option<Token> {
        let tokens = lock(&self.0);
        let mut tokens = tokens.iter();
        let known = tokens.find(|token| token.text == text && token.expires > Timestamp::now());
        known.cloned()
    }

    /// Issues a token. Every ServiceAccount is assumed to exist.
    fn issue(
        &self,
        store: &Store,
        namespace: &str,
        account: &str,
        mut asked: Value,
    ) -> Result<Value, ApiError> {
        let seconds = asked["spec"]["expirationSeconds"]
            .as_i64()
            .unwrap_or(SECONDS_DEFAULT);
        if seconds < SECONDS_MIN {
            let problem = "Invalid value: may not specify a duration less than 10 minutes";
            let field = "spec.expirationSeconds";
            return Err(ApiError::invalid("TokenRequest", account, field, problem));
        }
        let expires = Timestamp::now().saturating_add(SignedDuration::from_secs(seconds));
        let expires = expires.unwrap_or(Timestamp::MAX);
        let text = format!("fake.{account}.{}", store.fresh_suffix());
        asked["status"] = json!({"token": text, "expirationTimestamp": expires.to_string()});
        let mut tokens = lock(&self.0);
        if tokens.len() >= TOKENS_MAX {
            tokens.pop_front();
        }
        tokens.push_back(Token {
            text,
            username: format!("system:serviceaccount:{namespace}:{account}"),
            namespace: namespace.to_owned(),
            audiences: texts(&asked["spec"]["audiences"]),
            extra: place_of(store, namespace, &asked["spec"]["boundObjectRef"]),
            expires,
        });
        Ok(asked)
    }

    /// Reviews a token as the ServiceAccount authenticator does: it is valid for the audiences that it shares with the
    /// request.
    fn review(&self, mut asked: Value) -> Value {
        let text = asked["spec"]["token"].as_str().unwrap_or_default();
        let wanted = texts(&asked["spec"]["audiences"]);
        let known = self.live(text);
        let shared = known.as_ref().map(|token| {
            let both = token
                .audiences
                .iter()
                .filter(|audience| wanted.contains(audience));
            both.cloned().collect::<Vec<_>>()
        });
        asked["status"] = match (known.as_ref(), shared) {
            (Some(token), Some(shared)) if !shared.is_empty() => json!({
                "authenticated": true, "audiences": shared,
                "user": {"username": token.username, "extra": token.extra, "groups": [
                    "system:serviceaccounts", format!("system:serviceaccounts:{}", token.namespace), "system:authenticated",
                ]},
            }),
            (Some(_), _) => json!({"error": "token audiences do not match the asked ones"}),
            (None, _) => json!({"error": "invalid bearer token"}),
        };
        asked
    }
}

/// The pod that a token is bound to and its node, as a TokenReview names them.
fn place_of(store: &Store, namespace: &str, bound: &Value) -> Value {
    let read = |resource, key: (&str, &str)| {
        let key = (key.0.to_owned(), key.1.to_owned());
        store.read(resource, &key)
    };
    let name = bound["name"].as_str().unwrap_or_default();
    let pod = match bound["kind"].as_str() {
        Some("Pod") => read(Resource::Pods, (namespace, name)),
        _ => None,
    };
    let Some(pod) = pod else { return json!({}) };
    let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
    let uid = read(Resource::Nodes, ("", node)).map(|node| node["metadata"]["uid"].clone());
    json!({
        "authentication.kubernetes.io/pod-name": [name],
        "authentication.kubernetes.io/node-name": [node],
        "authentication.kubernetes.io/node-uid": [uid],
    })
}

/// Proxies a request to a pod, without the caller's credential.
async fn pass_on(
    store: &Store,
    (namespace, pod): (&str, &str),
    port: &str,
    path: &str,
    parts: &Parts,
    body: Bytes,
) -> Result<Response, ApiError> {
    let key = (namespace.to_owned(), pod.to_owned());
    let object = store.read(Resource::Pods, &key);
    let object = object.ok_or_else(|| ApiError::not_found("pods", pod))?;
    let address = object["status"]["podIP"].as_str().unwrap_or_default();
    let uri: Uri = format!("http://{address}:{port}")
        .parse()
        .map_err(|_| ApiError::bad_request("address not allowed"))?;
    let unreachable = |error: kube::Error| {
        ApiError::unavailable(format!("error trying to reach service: {error}"))
    };
    let client = Client::try_from(plain_http(uri)).map_err(unreachable)?;
    let mut request = http::Request::builder().method(&parts.method).uri(path);
    let passed = parts.headers.iter().filter(|(name, _)| {
        !matches!(
            **name,
            header::AUTHORIZATION | header::HOST | header::CONTENT_LENGTH
        )
    });
    for (name, value) in passed {
        request = request.header(name, value);
    }
    let request = request
        .body(kube::client::Body::from(body.to_vec()))
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let answer = client.send(request).await.map_err(unreachable)?;
    Ok(answer.map(Body::new))
}

fn texts(list: &Value) -> Vec<String> {
    let list = list.as_array().into_iter().flatten();
    list.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Configures a client without retries for a server without TLS.
pub(crate) fn plain_http(uri: Uri) -> Config {
    let mut config = Config::new(uri);
    config.default_retry = false;
    // Otherwise each client parses the system's CA certificates, and fails if there are none.
    config.root_cert = Some(Vec::new());
    config
}
