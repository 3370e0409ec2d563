//! An HTTP server on loopback for the mocks of Proxmox VE and of plugs, and the guide's recipes.

use std::sync::{Arc, Mutex};

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use serde_json::Value;
use swimlet_policy::Method;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

const GUIDE: &str = include_str!("../../../../../docs/operate/without-bmc.md");

/// Returns the guide's method with this name.
pub(crate) fn recipe(name: &str) -> Method {
    let blocks = GUIDE.split("```yaml\n").skip(1);
    let mut methods = blocks.flat_map(|block| {
        let yaml = block.split("```").next().unwrap();
        serde_saphyr::from_str::<Vec<Value>>(yaml).unwrap()
    });
    serde_json::from_value(methods.find(|method| method["name"] == name).unwrap()).unwrap()
}

pub(crate) struct Request {
    /// The method and the target, such as `GET /status`.
    pub(crate) line: String,
    pub(crate) authorization: String,
    pub(crate) body: String,
}

#[derive(Clone)]
pub(crate) struct Answer {
    code: u16,
    headers: String,
    body: String,
}

impl Answer {
    pub(crate) fn new(code: u16, body: impl ToString) -> Self {
        Self {
            code,
            headers: String::new(),
            body: body.to_string(),
        }
    }

    pub(crate) fn header(mut self, line: &str) -> Self {
        self.headers += &format!("{line}\r\n");
        self
    }
}

pub(crate) trait Mock: Send + 'static {
    fn answer(&mut self, request: &Request) -> Answer;
}

pub(crate) struct Server<M> {
    pub(crate) url: String,
    /// The self-signed certificate, as PEM.
    pub(crate) certificate: String,
    mock: Arc<Mutex<M>>,
    _task: JoinSet<()>,
}

impl<M: Mock> Server<M> {
    pub(crate) async fn start(scheme: &str, mock: M) -> Self {
        let key = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let private = PrivateKeyDer::Pkcs8(key.signing_key.serialize_der().into());
        let config = rustls::ServerConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![key.cert.der().clone()], private)
            .unwrap();
        let tls = (scheme == "https").then(|| TlsAcceptor::from(Arc::new(config)));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let mock = Arc::new(Mutex::new(mock));
        let (mut task, shared) = (JoinSet::new(), mock.clone());
        task.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _ = match &tls {
                    Some(tls) => async { serve(tls.accept(stream).await?, &shared).await }.await,
                    None => serve(stream, &shared).await,
                };
            }
        });
        Self {
            url,
            certificate: key.cert.pem(),
            mock,
            _task: task,
        }
    }

    /// Reads or changes the mock.
    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut M) -> T) -> T {
        access(&mut self.mock.lock().unwrap())
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mock: &Mutex<impl Mock>,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > 2 {}
    let Some((line, _)) = head.split_once(" HTTP/1.1") else {
        return Ok(());
    };
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("Content-Length: ").map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await?;
    let answer = mock.lock().unwrap().answer(&Request {
        line: line.to_owned(),
        authorization: header("Authorization: ").unwrap_or_default().to_owned(),
        body: String::from_utf8(body).unwrap(),
    });
    let (code, headers, length) = (answer.code, answer.headers, answer.body.len());
    let head = format!("HTTP/1.1 {code} X\r\n{headers}Content-Length: {length}\r\n\r\n");
    stream.write_all((head + &answer.body).as_bytes()).await?;
    stream.shutdown().await
}
