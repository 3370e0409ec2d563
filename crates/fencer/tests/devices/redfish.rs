use std::sync::{Arc, Mutex};
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use swimlet_fencer::device::{Credentials, Device, Redfish, State};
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
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            );
        let tls = TlsAcceptor::from(Arc::new(config.unwrap()));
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
            ca: ca.pem(),
            certificate: certificate.pem(),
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
    let (code, answer) = {
        let mut it = behaviour.lock().unwrap();
        match head.split(" HTTP").next().unwrap() {
            // Like some real BMCs, it repeats the request in its error.
            _ if !head.contains(LOGIN) => (401, json!(head)),
            "GET /redfish/v1/" => (200, json!({"Systems": {"@odata.id": "/systems"}})),
            "GET /systems" => (
                200,
                json!({"Members": vec![json!({"@odata.id": "/systems/1"}); it.systems]}),
            ),
            "GET /systems/1" => (it.get_code, it.system.clone()),
            "POST /reset" => {
                it.resets.push(serde_json::from_slice(&body).unwrap());
                (it.post_code, json!(PASSWORD))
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
        "HTTP/1.1 {code} X\r\nConnection: close\r\nContent-Length: {}",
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
        bmc.set(|it| it.system["PowerState"] = state.clone());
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
        bmc.set(|it| it.post_code = code);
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
        bmc.set(|it| it.get_code = code);
        assert_eq!(failure(&bmc.usual_device()).await, "BadAnswer");
    }
    bmc.set(|it| (it.get_code, it.system["Oem"]) = (200, json!("x".repeat(2 << 20))));
    assert_eq!(failure(&bmc.usual_device()).await, "NoAnswer");
    bmc.set(|it| it.silent = true);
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
        bmc.set(|it| it.system["UUID"] = uuid);
        assert_eq!(failure(&bmc.usual_device()).await, reason);
        assert!(bmc.usual_device().switch(State::Off).await.is_err());
    }
    assert!(bmc.resets().is_empty());
    bmc.set(|it| it.system["UUID"] = json!("33221100-5544-7766-8899-aabbccddeeff"));
    assert_eq!(bmc.usual_device().read().await, Ok(State::Off));
}

#[tokio::test]
async fn one_of_several_systems_needs_its_path() {
    let bmc = Bmc::start("127.0.0.1").await;
    bmc.set(|it| it.systems = 2);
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
    bmc.set(|it| it.system["Actions"]["#ComputerSystem.Reset"] = target);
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
