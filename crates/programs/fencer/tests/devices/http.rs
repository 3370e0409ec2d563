//! The guide's recipes. The mock follows Shelly's API documentation for Gen1 and Gen2, and Tasmota's
//! command reference and web server.

use aws_lc_rs::digest::{SHA256, digest};
use serde_json::json;
use swimlet_fencer::{Credentials, Device, HttpDevice, Problem, State};
use swimlet_policy::Method;

use crate::server::{Answer, Mock, Request, Server, recipe};
use crate::{PASSWORD, map};

const PLUGS: [&str; 3] = ["shelly", "shelly-gen1", "tasmota"];
const RECIPES: [&str; 4] = ["shelly", "shelly-gen1", "tasmota", "cloud"];
/// `admin:correct-horse`.
const BASIC: &str = "Basic YWRtaW46Y29ycmVjdC1ob3JzZQ==";
const REALM: &str = "shellyplugsg3-a8032abe54dc";

#[derive(Default)]
struct Plug {
    /// The name of its recipe.
    kind: &'static str,
    is_on: bool,
    is_another: bool,
    starts_on: bool,
    has_timer: bool,
    /// Its relay conducts whatever it reports.
    is_welded: bool,
    /// Tasmota's `SetOption21 0` and `SaveData 0`.
    measures_only_while_on: bool,
    never_saves: bool,
    /// Replaces every answer.
    fault: Option<Answer>,
    requests: usize,
    /// The number of Digest nonces so far. Only the latest is valid.
    nonces: usize,
    nonce_count: usize,
}

impl Mock for Plug {
    fn answer(&mut self, request: &Request) -> Answer {
        self.requests += 1;
        match (&self.fault, self.kind) {
            (Some(fault), _) => fault.clone(),
            (_, "shelly") => self
                .challenge(request)
                .unwrap_or_else(|| self.shelly(request)),
            (_, "shelly-gen1") => self.shelly_gen1(request),
            (_, "tasmota") => self.tasmota(request),
            _ => self.cloud(request),
        }
    }
}

fn sha256(text: &str) -> String {
    let hash = digest(&SHA256, text.as_bytes());
    hash.as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

impl Plug {
    fn watts(&self) -> f64 {
        if self.is_on || (self.is_welded && !self.measures_only_while_on) {
            45.0
        } else {
            0.2
        }
    }

    fn identity(&self, own: &str) -> String {
        own.replace('4', if self.is_another { "5" } else { "4" })
    }

    /// As firmware 2.0, whose nonces are in Base64, and whose counts must start at 1.
    fn challenge(&mut self, request: &Request) -> Option<Answer> {
        let field = |name: &str| {
            let mut fields = request.authorization.split([' ', ',']);
            let value = fields.find_map(|field| field.strip_prefix(name));
            value.unwrap_or_default().trim_matches('"')
        };
        let (nonce, count, client) = (field("nonce="), field("nc="), field("cnonce="));
        let account = sha256(&format!("admin:{REALM}:{PASSWORD}"));
        let target = sha256(&request.line.replace(' ', ":"));
        let expected = sha256(&format!("{account}:{nonce}:{count}:{client}:auth:{target}"));
        let knows_password = field("response=") == expected
            && field("username=") == "admin"
            && request.line == format!("GET {}", field("uri="));
        let is_current = nonce == format!("bm9u/{}==", self.nonces)
            && count == format!("{:08x}", self.nonce_count + 1);
        if knows_password && is_current {
            self.nonce_count += 1;
            return None;
        }
        (self.nonces, self.nonce_count) = (self.nonces + 1, 0);
        let stale = if knows_password { ", stale=true" } else { "" };
        Some(Answer::new(401, "").header(&format!(
            r#"WWW-Authenticate: Digest qop="auth", realm="{REALM}", nonce="bm9u/{}==", algorithm=SHA-256{stale}"#,
            self.nonces
        )))
    }

    fn shelly(&mut self, request: &Request) -> Answer {
        let answer = match &*request.line {
            "GET /rpc/Shelly.GetStatus" => json!({
                "switch:0": {"id": 0, "source": "init", "output": self.is_on, "apower": self.watts()},
                "sys": {"mac": self.identity("A8032ABE54DC"), "restart_required": false},
            }),
            "GET /rpc/Switch.GetConfig?id=0" => json!({
                "id": 0,
                "initial_state": if self.starts_on { "on" } else { "restore_last" },
                "auto_on": self.has_timer,
                "auto_on_delay": 60.0,
            }),
            "GET /rpc/Switch.Set?id=0&on=false" | "GET /rpc/Switch.Set?id=0&on=true" => {
                let was_on = std::mem::replace(&mut self.is_on, request.line.ends_with("true"));
                json!({"was_on": was_on})
            }
            _ => return Answer::new(404, "Not Found"),
        };
        Answer::new(200, answer)
    }

    fn shelly_gen1(&mut self, request: &Request) -> Answer {
        let answer = match &*request.line {
            _ if request.authorization != BASIC => return Answer::new(401, "401 Unauthorized"),
            "GET /status" => json!({
                "mac": self.identity("A4CF12F45431"),
                "relays": [{"ison": self.is_on, "has_timer": false, "source": "http"}],
                "meters": [{"power": self.watts(), "is_valid": true}],
            }),
            "GET /settings/relay/0" => json!({
                "ison": self.is_on,
                "default_state": if self.starts_on { "on" } else { "last" },
                "auto_on": if self.has_timer { 60.0 } else { 0.0 },
            }),
            "GET /relay/0?turn=off" | "GET /relay/0?turn=on" => {
                self.is_on = request.line.ends_with("on");
                json!({"ison": self.is_on, "has_timer": false, "source": "http"})
            }
            _ => return Answer::new(404, "Not Found"),
        };
        Answer::new(200, answer)
    }

    fn tasmota(&mut self, request: &Request) -> Answer {
        if request.authorization != BASIC {
            let warning = "Need user=<username>&password=<password>";
            return Answer::new(401, json!({"WARNING": warning}));
        }
        let power = |is_on| json!({"POWER": if is_on { "ON" } else { "OFF" }});
        // State 5 switches on again after PulseTime.
        let state = match (self.starts_on, self.has_timer) {
            (true, _) => 1,
            (_, true) => 5,
            _ => 3,
        };
        let answer = match &*request.line {
            "GET /cm?cmnd=Status%200" => json!({
                "Status": {
                    "Power": u8::from(self.is_on), "PowerOnState": state,
                    "SaveData": u8::from(!self.never_saves), "SaveState": 1,
                },
                "StatusSNS": {"ENERGY": {"Power": self.watts() as u32}},
                "StatusNET": {"Hostname": "tasmota", "Mac": self.identity("A4:CF:12:C6:58:CC")},
                "StatusSTS": power(self.is_on),
            }),
            "GET /cm?cmnd=SetOption21" => {
                json!({"SetOption21": if self.measures_only_while_on { "OFF" } else { "ON" }})
            }
            "GET /cm?cmnd=Power1%20Off" | "GET /cm?cmnd=Power1%20On" => {
                self.is_on = request.line.ends_with("On");
                power(self.is_on)
            }
            _ => json!({"Command": "Unknown"}),
        };
        Answer::new(200, answer)
    }

    /// The guide's example, which is no vendor's API.
    fn cloud(&mut self, request: &Request) -> Answer {
        match (&*request.line, &*request.body) {
            _ if request.authorization != format!("Bearer {PASSWORD}") => Answer::new(401, ""),
            ("GET /v1/servers/42", "") => {
                let id = 42 + u8::from(self.is_another);
                let status = if self.is_on { "running" } else { "stopped" };
                Answer::new(200, json!({"server": {"id": id, "status": status}}))
            }
            (
                "POST /v1/servers/42/actions",
                r#"{"type": "power_off"}"# | r#"{"type": "power_on"}"#,
            ) => {
                self.is_on = request.body.contains("power_on");
                Answer::new(201, "")
            }
            _ => Answer::new(404, ""),
        }
    }
}

/// A recipe with the address of its mock, which is off.
struct Setup {
    server: Server<Plug>,
    method: Method,
    secret: Credentials,
}

impl Setup {
    async fn start(kind: &'static str) -> Self {
        let mut method = recipe(kind);
        let url = &mut method.http.as_mut().unwrap().targets[0].url;
        let documented: http::Uri = url.parse().unwrap();
        let plug = Plug {
            kind,
            ..Plug::default()
        };
        let server = Server::start(documented.scheme_str().unwrap(), plug).await;
        *url = server.url.clone() + documented.path();
        let secret = Credentials(match kind {
            "cloud" => map(&[("token", PASSWORD), ("ca.crt", &server.certificate)]),
            _ => map(&[("username", "admin"), ("password", PASSWORD)]),
        });
        Self {
            server,
            method,
            secret,
        }
    }

    fn try_device(&self) -> Result<HttpDevice<'_>, Problem> {
        let http = self.method.http.as_ref().unwrap();
        HttpDevice::new(
            http,
            &http.targets[0],
            &self.method.accept_risks,
            &self.secret,
        )
    }

    fn device(&self) -> HttpDevice<'_> {
        self.try_device().unwrap()
    }

    async fn read(&self) -> Result<State, &'static str> {
        self.device().read().await.map_err(|problem| {
            assert!(!problem.message.contains(PASSWORD), "{problem}");
            problem.reason
        })
    }
}

#[tokio::test]
async fn every_recipe_reads_and_switches_the_power() {
    for kind in RECIPES {
        let setup = Setup::start(kind).await;
        for state in [State::On, State::Off, State::Off] {
            setup.device().switch(state).await.unwrap();
            assert_eq!(setup.read().await, Ok(state), "{kind}");
            assert_eq!(setup.device().check(true).await, Ok(state), "{kind}");
            assert_eq!(setup.server.with(|plug| plug.is_on), state == State::On);
        }
    }
}

#[tokio::test]
async fn another_plug_is_neither_believed_nor_switched() {
    for kind in RECIPES {
        let setup = Setup::start(kind).await;
        setup.server.with(|plug| plug.is_another = true);
        assert_eq!(setup.read().await, Err("IdentityMismatch"), "{kind}");
        setup.server.with(|plug| plug.is_on = true);
        assert!(setup.device().switch(State::Off).await.is_err());
        assert!(setup.server.with(|plug| plug.is_on));
    }
}

#[tokio::test]
async fn a_plug_that_would_switch_on_by_itself_is_no_proof_and_fails_its_check() {
    for kind in PLUGS {
        for settings in [(true, false), (false, true)] {
            let setup = Setup::start(kind).await;
            setup
                .server
                .with(|plug| (plug.starts_on, plug.has_timer) = settings);
            assert_eq!(setup.read().await, Err("UnsafeSetting"), "{kind}");
            assert_eq!(setup.device().check(true).await, Ok(State::Off));
            setup.server.with(|plug| plug.is_on = true);
            assert_eq!(setup.read().await, Ok(State::On));
            let problem = setup.device().check(true).await.unwrap_err();
            assert_eq!(problem.reason, "UnsafeSetting");
            let problem = setup.device().switch(State::Off).await.unwrap_err();
            assert_eq!(problem.reason, "UnsafeSetting");
            assert!(setup.server.with(|plug| plug.is_on));
        }
    }
}

#[tokio::test]
async fn a_welded_relay_is_on_and_fails_its_check() {
    for kind in PLUGS {
        let setup = Setup::start(kind).await;
        setup.server.with(|plug| plug.is_welded = true);
        assert_eq!(setup.read().await, Ok(State::On), "{kind}");
        let problem = setup.device().check(true).await.unwrap_err();
        assert_eq!(problem.reason, "RelayStuck");
    }
}

#[tokio::test]
async fn a_tasmota_plug_must_measure_while_off_and_save_its_state() {
    let setup = Setup::start("tasmota").await;
    for settings in [(true, false), (false, true)] {
        (setup.server).with(|plug| (plug.measures_only_while_on, plug.never_saves) = settings);
        assert_eq!(setup.read().await, Err("UnsafeSetting"));
    }
}

#[tokio::test]
async fn a_missing_meter_is_no_proof_and_the_check_finds_it() {
    let mut setup = Setup::start("shelly").await;
    setup.method.http.as_mut().unwrap().status.watts_field = Some("/pm1:0/apower".to_owned());
    assert_eq!(setup.read().await, Err("BadAnswer"));
    setup.server.with(|plug| plug.is_on = true);
    assert_eq!(setup.read().await, Ok(State::On));
    assert!(setup.device().check(true).await.is_err());
    assert!(setup.device().switch(State::Off).await.is_err());
}

#[tokio::test]
async fn a_wrong_password_is_tried_once() {
    for kind in RECIPES {
        let mut setup = Setup::start(kind).await;
        setup
            .secret
            .0
            .extend(map(&[("password", "wrong"), ("token", "wrong")]));
        assert_eq!(setup.read().await, Err("Unauthorized"), "{kind}");
        let challenges = usize::from(kind == "shelly");
        assert_eq!(setup.server.with(|plug| plug.requests), 1 + challenges);
    }
}

#[tokio::test]
async fn a_digest_nonce_is_reused_until_it_expires() {
    let setup = Setup::start("shelly").await;
    let device = setup.device();
    for _ in 0..2 {
        assert_eq!(device.read().await, Ok(State::Off));
    }
    setup
        .server
        .with(|plug| assert_eq!((plug.nonces, plug.requests), (1, 5)));
    setup.server.with(|plug| plug.nonces += 1);
    assert_eq!(device.read().await, Ok(State::Off));

    // Neither a downgrade nor an expired nonce is a rejected password.
    let stale = r#"Digest qop="auth", realm="r", nonce="n", algorithm=SHA-256, stale=true"#;
    for challenge in [r#"Basic realm="r""#, stale] {
        let answer = Answer::new(401, "").header(&format!("WWW-Authenticate: {challenge}"));
        setup.server.with(|plug| plug.fault = Some(answer));
        assert_eq!(setup.read().await, Err("BadAnswer"), "{challenge}");
    }
}

#[tokio::test]
async fn only_a_fresh_and_complete_answer_is_proof() {
    let setup = Setup::start("cloud").await;
    let server = |id, status| json!({"server": {"id": id, "status": status}}).to_string();
    let off = server(json!(42), json!("stopped"));
    let ok = |body: &str| Answer::new(200, body);
    let bad = Err("BadAnswer");
    let cases = [
        (ok(&off), Ok(State::Off)),
        (ok(&server(json!(42), json!("stopping"))), Ok(State::On)),
        (ok(&server(json!(42), json!(null))), bad),
        (ok(&server(json!(42), json!(["stopped"]))), bad),
        (ok(&server(json!(null), json!("stopped"))), bad),
        (
            ok(&server(json!(PASSWORD), json!("stopped"))),
            Err("IdentityMismatch"),
        ),
        (ok(&off[..off.len() - 1]), bad),
        (ok(&"[".repeat(100_000)), bad),
        (ok(&(" ".repeat(2 << 20) + &off)), Err("NoAnswer")),
        (ok(&off).header("Age: 30"), bad),
        (Answer::new(203, &off), bad),
        (Answer::new(429, &off), bad),
        (Answer::new(500, &off), bad),
    ];
    for (index, (answer, expected)) in cases.into_iter().enumerate() {
        setup.server.with(|plug| plug.fault = Some(answer));
        assert_eq!(setup.read().await, expected, "case {index}");
    }
}

#[tokio::test]
async fn a_plugs_redirect_is_never_followed() {
    let (setup, other) = (Setup::start("tasmota").await, Setup::start("tasmota").await);
    for location in [&*other.server.url, "/cm?cmnd=Power2"] {
        let answer = Answer::new(307, "").header(&format!("Location: {location}"));
        setup
            .server
            .with(|plug| (plug.fault, plug.requests) = (Some(answer), 0));
        assert_eq!(setup.read().await, Err("BadAnswer"));
        assert_eq!(setup.server.with(|plug| plug.requests), 1);
    }
    assert_eq!(other.server.with(|plug| plug.requests), 0);
}

#[tokio::test]
async fn plain_http_needs_an_accepted_risk_and_a_secret_without_a_ca() {
    type Change = fn(&mut Setup);
    fn target(setup: &mut Setup) -> &mut swimlet_policy::HttpTarget {
        &mut setup.method.http.as_mut().unwrap().targets[0]
    }
    let changes: [(Change, _); 5] = [
        (|setup| setup.method.accept_risks.clear(), "Unencrypted"),
        (
            |setup| setup.secret.0.extend(map(&[("ca.crt", "")])),
            "never used for http",
        ),
        (|setup| target(setup).url.insert(4, 's'), "no key ca.crt"),
        (
            |setup| {
                target(setup)
                    .url
                    .insert_str(7, &format!("admin:{PASSWORD}@"))
            },
            "the url must be",
        ),
        (|setup| target(setup).identity.clear(), "blank"),
    ];
    for (change, words) in changes {
        let mut setup = Setup::start("shelly-gen1").await;
        change(&mut setup);
        let message = setup.try_device().err().unwrap().message;
        assert!(
            message.contains(words) && !message.contains(PASSWORD),
            "{message}"
        );
    }
}

#[tokio::test]
async fn an_invalid_path_is_not_sent_or_quoted() {
    let mut setup = Setup::start("tasmota").await;
    for path in [
        format!("/cm?password={PASSWORD} 0"),
        "@other/status".to_owned(),
    ] {
        setup.method.http.as_mut().unwrap().status.path = path;
        assert_eq!(setup.read().await, Err("Misconfigured"));
    }
    assert_eq!(setup.server.with(|plug| plug.requests), 0);
}
