use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{HandshakeKind, NamedGroup, SupportedProtocolVersion};
use serde_json::{Value, json};
use swimlet_fencer::{Credentials, Device, Identity, Redfish, State};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::{PASSWORD, map};

const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
/// `admin:correct-horse`.
const LOGIN: &str = "Basic YWRtaW46Y29ycmVjdC1ob3JzZQ==";

struct Behaviour {
    system: Value,
    systems: usize,
    get_code: u16,
    post_code: u16,
    silent: bool,
    /// Further resources, by path.
    resources: HashMap<&'static str, Value>,
    /// The `Location` of a 308, by path.
    redirects: HashMap<&'static str, String>,
    requests: usize,
    /// The bodies of the reset requests.
    resets: Vec<Value>,
}

struct Bmc {
    url: String,
    ca: String,
    certificate: String,
    behaviour: Arc<Mutex<Behaviour>>,
    _server: JoinSet<()>,
}

impl Bmc {
    async fn start(certified_for: &str) -> Self {
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let names = CertificateParams::new([certified_for.to_owned()]).unwrap();
        let certificate = names.signed_by(&key, &ca).unwrap();
        let der = certificate.der().to_vec();
        let mut bmc = Self::with_certificate(der, &key, rustls::ALL_VERSIONS).await;
        bmc.ca = ca.pem();
        bmc
    }

    async fn with_certificate(
        der: Vec<u8>,
        key: &KeyPair,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Self {
        let certificate = format!(
            "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
            STANDARD.encode(&der)
        );
        let provider = Arc::new(aws_lc_rs::default_provider());
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let key = provider.key_provider.load_private_key(key).unwrap();
        let certified = SingleCertAndKey::from(CertifiedKey::new(vec![der.into()], key));
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(certified));
        let tls = TlsAcceptor::from(Arc::new(config));
        let behaviour = Arc::new(Mutex::new(Behaviour {
            system: json!({
                "UUID": UUID.to_uppercase(),
                "PowerState": "Off",
                "Actions": {"#ComputerSystem.Reset": {"target": "/reset"}},
            }),
            systems: 1,
            get_code: 200,
            post_code: 204,
            silent: false,
            resources: HashMap::new(),
            redirects: HashMap::new(),
            requests: 0,
            resets: Vec::new(),
        }));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let (mut server, shared) = (JoinSet::new(), behaviour.clone());
        server.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _ = serve(&tls, stream, &shared).await;
            }
        });
        Self {
            url,
            ca: certificate.clone(),
            certificate,
            behaviour,
            _server: server,
        }
    }

    fn set(&self, change: impl FnOnce(&mut Behaviour)) {
        change(&mut self.behaviour.lock().unwrap());
    }

    fn resets(&self) -> Vec<Value> {
        self.behaviour.lock().unwrap().resets.clone()
    }

    fn device(&self, path: &str, password: &str, ca: &str) -> Redfish {
        let secret = map(&[
            ("username", "admin\n"),
            ("password", password),
            ("ca.crt", ca),
        ]);
        Redfish::new(&format!("{}{path}", self.url), UUID, &Credentials(secret)).unwrap()
    }

    fn usual_device(&self) -> Redfish {
        self.device("", PASSWORD, &self.ca)
    }
}

async fn serve(
    tls: &TlsAcceptor,
    stream: TcpStream,
    behaviour: &Mutex<Behaviour>,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(tls.accept(stream).await?);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > 2 {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("Content-Length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await?;
    if behaviour.lock().unwrap().silent {
        return std::future::pending().await;
    }
    let path = head.split(' ').nth(1).unwrap();
    let location = behaviour.lock().unwrap().redirects.get(path).cloned();
    let (code, answer) = {
        let mut mock = behaviour.lock().unwrap();
        mock.requests += 1;
        match head.split(" HTTP").next().unwrap() {
            // Like some real BMCs, mock repeats the request in its error.
            _ if !head.contains(LOGIN) => (401, json!(head)),
            "GET /forbidden" => (403, Value::Null),
            _ if location.is_some() => (308, Value::Null),
            _ if mock.resources.contains_key(path) => (200, mock.resources[path].clone()),
            "GET /redfish/v1/" => (200, json!({"Systems": {"@odata.id": "/systems"}})),
            "GET /systems" => (
                200,
                json!({"Members": vec![json!({"@odata.id": "/systems/1"}); mock.systems]}),
            ),
            "GET /systems/1" | "GET /systems/1/" => (mock.get_code, mock.system.clone()),
            "POST /reset" | "POST /reset/" => {
                mock.resets.push(serde_json::from_slice(&body).unwrap());
                (mock.post_code, json!(PASSWORD))
            }
            _ => (404, Value::Null),
        }
    };
    let answer = if code == 204 {
        String::new()
    } else {
        answer.to_string()
    };
    let head = format!(
        "HTTP/1.1 {code} X\r\nConnection: close\r\nLocation: {}\r\nContent-Length: {}",
        location.unwrap_or_default(),
        answer.len()
    );
    stream
        .write_all(format!("{head}\r\n\r\n{answer}").as_bytes())
        .await?;
    stream.shutdown().await
}

async fn failure(device: &Redfish) -> &'static str {
    let problem = device.read().await.unwrap_err();
    assert!(!problem.message.contains(PASSWORD) && !problem.message.contains("Basic"));
    problem.reason
}

#[tokio::test]
async fn only_the_state_off_is_off() {
    let bmc = Bmc::start("127.0.0.1").await;
    for (state, read) in [
        (json!("Off"), Some(State::Off)),
        (json!("On"), Some(State::On)),
        (json!("PoweringOff"), Some(State::On)),
        (json!("PoweringOn"), Some(State::On)),
        (json!("Paused"), Some(State::On)),
        (json!("off"), None),
        (Value::Null, None),
    ] {
        bmc.set(|mock| mock.system["PowerState"] = state.clone());
        assert_eq!(bmc.usual_device().read().await.ok(), read, "{state}");
    }
    assert!(bmc.resets().is_empty());
}

#[tokio::test]
async fn commands_are_force_off_and_on_and_a_rejection_is_an_error() {
    let bmc = Bmc::start("127.0.0.1").await;
    bmc.usual_device().switch(State::Off).await.unwrap();
    bmc.usual_device().switch(State::On).await.unwrap();
    assert_eq!(
        bmc.resets(),
        [json!({"ResetType": "ForceOff"}), json!({"ResetType": "On"})]
    );
    for code in [400, 409, 500, 503] {
        bmc.set(|mock| mock.post_code = code);
        let problem = bmc.usual_device().switch(State::Off).await.unwrap_err();
        assert_eq!(
            problem.message,
            format!("the BMC answered with HTTP {code}")
        );
    }
}

#[tokio::test]
async fn an_error_is_no_proof_even_if_its_body_says_off() {
    let bmc = Bmc::start("127.0.0.1").await;
    assert_eq!(
        failure(&bmc.device("", "wrong", &bmc.ca)).await,
        "Unauthorized"
    );
    for code in [302, 400, 404, 409, 500, 503] {
        bmc.set(|mock| mock.get_code = code);
        assert_eq!(failure(&bmc.usual_device()).await, "BadAnswer");
    }
    bmc.set(|mock| (mock.get_code, mock.system["Oem"]) = (200, json!("x".repeat(2 << 20))));
    assert_eq!(failure(&bmc.usual_device()).await, "NoAnswer");
    bmc.set(|mock| mock.silent = true);
    let device = bmc.usual_device();
    assert!(
        tokio::time::timeout(Duration::from_millis(500), device.read())
            .await
            .is_err()
    );
}

#[tokio::test]
async fn another_machine_is_neither_believed_nor_switched() {
    let bmc = Bmc::start("127.0.0.1").await;
    for (uuid, reason) in [
        (
            json!("00112233-4455-6677-8899-aabbccddeef0"),
            "UUIDMismatch",
        ),
        (json!("00000000-0000-0000-0000-000000000000"), "BadAnswer"),
        (Value::Null, "BadAnswer"),
    ] {
        bmc.set(|mock| mock.system["UUID"] = uuid);
        assert_eq!(failure(&bmc.usual_device()).await, reason);
        assert!(bmc.usual_device().switch(State::Off).await.is_err());
    }
    assert!(bmc.resets().is_empty());
    bmc.set(|mock| mock.system["UUID"] = json!("33221100-5544-7766-8899-aabbccddeeff"));
    assert_eq!(bmc.usual_device().read().await, Ok(State::Off));
}

#[tokio::test]
async fn one_of_several_systems_needs_its_path() {
    let bmc = Bmc::start("127.0.0.1").await;
    bmc.set(|mock| mock.systems = 2);
    assert_eq!(failure(&bmc.usual_device()).await, "Misconfigured");
    assert_eq!(
        bmc.device("/systems/1", PASSWORD, &bmc.ca).read().await,
        Ok(State::Off)
    );
}

#[tokio::test]
async fn a_link_to_another_host_is_not_followed() {
    let (bmc, other) = (Bmc::start("127.0.0.1").await, Bmc::start("127.0.0.1").await);
    let target = json!({"target": format!("{}/reset", other.url)});
    bmc.set(|mock| mock.system["Actions"]["#ComputerSystem.Reset"] = target);
    assert_eq!(
        bmc.usual_device()
            .switch(State::Off)
            .await
            .unwrap_err()
            .reason,
        "BadAnswer"
    );
    assert!(other.resets().is_empty());
}

#[tokio::test]
async fn a_certificate_needs_a_chain_and_a_name_or_a_pin() {
    let (bmc, misnamed) = (
        Bmc::start("127.0.0.1").await,
        Bmc::start("bmc.invalid").await,
    );
    assert_eq!(
        failure(&bmc.device("", PASSWORD, &misnamed.ca)).await,
        "TLSFailed"
    );
    assert_eq!(
        failure(&bmc.device("", PASSWORD, &misnamed.certificate)).await,
        "TLSFailed"
    );
    assert_eq!(failure(&misnamed.usual_device()).await, "TLSFailed");
    let pinned = misnamed.device("", PASSWORD, &misnamed.certificate);
    assert_eq!(pinned.read().await, Ok(State::Off));

    let secret = |ca| Credentials(map(&[("username", "a"), ("password", "b"), ("ca.crt", ca)]));
    assert!(Redfish::new(&bmc.url, UUID, &secret("")).is_err());
    assert!(Redfish::new(&bmc.url.replace("https", "http"), UUID, &secret(&bmc.ca)).is_err());
}

fn reference(path: &str) -> Value {
    json!({"@odata.id": path})
}

#[tokio::test]
async fn a_system_is_not_off_while_its_own_chassis_has_power() {
    let bmc = Bmc::start("127.0.0.1").await;
    bmc.set(|mock| mock.system["Links"] = json!({"Chassis": [reference("/chassis")]}));
    assert_eq!(failure(&bmc.usual_device()).await, "BadAnswer");
    let two = json!({"ComputerSystems": [{}, {}]});
    for (chassis, is_off) in [
        (json!({"PowerState": "Off"}), true),
        (json!({}), true),
        (
            json!({"PowerState": "On", "ChassisType": "Enclosure"}),
            true,
        ),
        (json!({"PowerState": "On", "Links": two}), true),
        (json!({"PowerState": "PoweringOff"}), false),
        (
            json!({"PowerState": "On", "ChassisType": "RackMount"}),
            false,
        ),
    ] {
        bmc.set(|mock| drop(mock.resources.insert("/chassis", chassis.clone())));
        let read = bmc
            .usual_device()
            .read()
            .await
            .map_err(|error| error.reason);
        assert_eq!(
            read,
            is_off.then_some(State::Off).ok_or("ChassisOn"),
            "{chassis}"
        );
    }
    let mut accepting = bmc.usual_device();
    accepting.ignore_chassis();
    assert_eq!(accepting.read().await, Ok(State::Off));
}

/// Guards against a pause of logins, which would also stop the power command.
#[tokio::test]
async fn a_chassis_that_the_account_may_not_read_is_no_proof_and_no_rejected_login() {
    let bmc = Bmc::start("127.0.0.1").await;
    bmc.set(|mock| mock.system["Links"] = json!({"Chassis": [reference("/forbidden")]}));
    assert_eq!(failure(&bmc.usual_device()).await, "ChassisForbidden");
}

#[tokio::test]
async fn a_redirect_is_followed_only_on_the_same_host_and_paths_are_found_once() {
    let (bmc, other) = (Bmc::start("127.0.0.1").await, Bmc::start("127.0.0.1").await);
    let redirect = |from, to: String| bmc.set(|mock| drop(mock.redirects.insert(from, to)));
    redirect("/systems/1", format!("{}/systems/1/", bmc.url));
    redirect("/reset", "/reset/".to_owned());
    let device = bmc.usual_device();
    device.switch(State::Off).await.unwrap();
    assert_eq!(bmc.resets().len(), 1);
    bmc.set(|mock| mock.requests = 0);
    assert_eq!(device.read().await, Ok(State::Off));
    bmc.set(|mock| assert_eq!(mock.requests, 1));

    let elsewhere = format!("{}/systems/1", other.url);
    for to in [&elsewhere, &elsewhere["https:".len()..], "/systems/1"] {
        redirect("/systems/1", to.to_owned());
        assert_eq!(failure(&bmc.usual_device()).await, "BadAnswer", "{to}");
    }
    other.set(|mock| assert_eq!(mock.requests, 0));
}

#[tokio::test]
async fn a_system_without_a_uuid_is_identified_by_its_serial_number() {
    let bmc = Bmc::start("127.0.0.1").await;
    bmc.set(|mock| {
        (mock.system["UUID"], mock.system["SerialNumber"]) = (Value::Null, json!("S1  "))
    });
    let secret = map(&[
        ("username", "admin"),
        ("password", PASSWORD),
        ("ca.crt", &bmc.ca),
    ]);
    let device =
        |identity| Redfish::with_identity(&bmc.url, identity, &Credentials(secret.clone()));
    let by_serial = |serial: &str| device(Identity::SerialNumber(serial.to_owned()));
    assert_eq!(by_serial("S1").unwrap().read().await, Ok(State::Off));
    assert_eq!(
        failure(&by_serial("S2").unwrap()).await,
        "SerialNumberMismatch"
    );
    assert!(by_serial("S2").unwrap().switch(State::Off).await.is_err());
    assert!(by_serial(" ").is_err() && bmc.resets().is_empty());
    let both = device(Identity::Both(UUID.to_owned(), "S1".to_owned()));
    assert_eq!(failure(&both.unwrap()).await, "BadAnswer");
}

#[tokio::test]
async fn the_check_finds_an_account_that_cannot_switch_the_power() {
    let bmc = Bmc::start("127.0.0.1").await;
    let check = async |switches| {
        bmc.usual_device()
            .check(switches)
            .await
            .map_err(|error| error.reason)
    };
    bmc.set(|mock| mock.system["PowerState"] = json!("On"));
    assert_eq!(check(true).await, Ok(State::On), "the API does not tell");

    let root = json!({"Systems": reference("/systems"), "AccountService": reference("/service")});
    let account = json!({"UserName": "admin", "Links": {"Role": reference("/role")}});
    let resources = [
        ("/redfish/v1/", root),
        ("/service", json!({"Accounts": reference("/accounts")})),
        (
            "/accounts",
            json!({"Members": [reference("/other"), reference("/own")]}),
        ),
        ("/own", account),
        (
            "/role",
            json!({"AssignedPrivileges": ["Login", "ConfigureSelf"]}),
        ),
    ];
    bmc.set(|mock| mock.resources.extend(resources));
    assert_eq!(check(true).await, Err("CannotSwitch"));
    assert_eq!(check(false).await, Ok(State::On));
    let operator = json!({"AssignedPrivileges": ["Login", "ConfigureComponents"]});
    bmc.set(|mock| drop(mock.resources.insert("/role", operator)));
    assert_eq!(check(true).await, Ok(State::On));

    let reset = json!({"target": "/reset", "ResetType@Redfish.AllowableValues": ["On"]});
    bmc.set(|mock| mock.system["Actions"]["#ComputerSystem.Reset"] = reset);
    assert_eq!(check(true).await, Err("CannotSwitch"));
    assert!(bmc.resets().is_empty());
}

/// An expired certificate of X.509 version 1. Its own signature is void, which a pin never checks.
fn ancient_certificate(key: &KeyPair) -> Vec<u8> {
    const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
    let mut params = CertificateParams::default();
    params.not_after = rcgen::date_time_ymd(2010, 1, 1);
    let mut der = params.self_signed(key).unwrap().der().to_vec();
    let at = der.windows(5).position(|bytes| bytes == VERSION_3).unwrap();
    der[at + 4] = 0;
    der
}

#[tokio::test]
async fn a_pinned_certificate_of_any_age_works_but_only_with_its_key() {
    let (key, other_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    for version in rustls::ALL_VERSIONS {
        let bmc = Bmc::with_certificate(ancient_certificate(&key), &key, &[version]).await;
        assert_eq!(bmc.usual_device().read().await, Ok(State::Off));
        let impostor =
            Bmc::with_certificate(ancient_certificate(&key), &other_key, &[version]).await;
        assert_eq!(failure(&impostor.usual_device()).await, "TLSFailed");
    }
}

#[tokio::test]
async fn a_device_may_allow_any_one_usual_group_and_x25519_needs_no_retry() {
    let mut bmc = Bmc::start("127.0.0.1").await;
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    bmc.ca = own.cert.pem();
    for group in aws_lc_rs::DEFAULT_KX_GROUPS {
        let mut restricted = aws_lc_rs::default_provider();
        restricted.kx_groups = vec![*group];
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let config = rustls::ServerConfig::builder_with_provider(restricted.into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        bmc.url = format!("https://{}", listener.local_addr().unwrap());
        let handshake = async {
            let (stream, _) = listener.accept().await.unwrap();
            let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await;
            stream.unwrap().get_ref().1.handshake_kind()
        };
        let device = bmc.usual_device();
        let (_, kind) = tokio::join!(device.read(), handshake);
        assert_eq!(
            kind == Some(HandshakeKind::Full),
            group.name() == NamedGroup::X25519,
            "{group:?}"
        );
    }
}

#[tokio::test]
async fn a_failed_handshake_names_the_way_out() {
    /// What a server without a common cipher suite sends.
    const HANDSHAKE_FAILURE: [u8; 7] = [21, 3, 3, 0, 2, 2, 40];
    let mut bmc = Bmc::start("bmc.invalid").await;
    let message = bmc.usual_device().read().await.unwrap_err().message;
    assert!(message.contains("own certificate into ca.crt"), "{message}");

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    bmc.url = format!("https://{}", listener.local_addr().unwrap());
    let old_bmc = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(&HANDSHAKE_FAILURE).await.unwrap();
        stream
    };
    let device = bmc.usual_device();
    let message = tokio::join!(device.read(), old_bmc).0.unwrap_err().message;
    assert!(message.contains("use a fence agent"), "{message}");
}
