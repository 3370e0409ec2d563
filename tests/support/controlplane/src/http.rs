//! Reads plain HTTP endpoints, such as health and metrics.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A page at that address, with its head.
///
/// # Errors
/// Without a whole answer within 5 s.
pub async fn http_get(address: SocketAddr, path: &str) -> Result<String> {
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    exchange(address, path, &request).await
}

/// Like [`http_get`], with a JSON body.
pub(crate) async fn http_post(address: SocketAddr, path: &str, body: &Value) -> Result<String> {
    let body = body.to_string();
    let headers = format!("Host: {address}\r\nContent-Length: {}", body.len());
    let request = format!("POST {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
    exchange(address, path, &request).await
}

async fn exchange(address: SocketAddr, path: &str, request: &str) -> Result<String> {
    let get = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        anyhow::Ok(text)
    };
    let answered = tokio::time::timeout(TIMEOUT, get).await;
    answered
        .with_context(|| format!("{path} took too long"))?
        .with_context(|| format!("{path} failed"))
}

/// Parses the body of an HTTP response as JSON.
///
/// # Errors
/// If it has no body, or that is none.
pub fn json_of(answer: &str) -> Result<Value> {
    let (_, body) = answer.split_once("\r\n\r\n").context("no body")?;
    serde_json::from_str(body).with_context(|| format!("invalid JSON: {body}"))
}

/// The value of one series of a `/metrics` page: `name`, or `name{label="value"}`.
///
/// # Errors
/// If it is not there.
pub fn metric(page: &str, series: &str) -> Result<f64> {
    let line = page.lines().find(|line| {
        line.strip_prefix(series)
            .is_some_and(|rest| rest.starts_with(' '))
    });
    let line = line.with_context(|| format!("there is no metric {series}"))?;
    Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
}
