// SPDX-License-Identifier: GPL-2.0-only
//! The HTTP server. It bounds the number, the lifetime and the memory of connections.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::Method;
use hyper::Request;
use hyper::Response;
use hyper::StatusCode;
use hyper::body::Body;
use hyper::body::Bytes;
use hyper::body::Incoming;
use hyper::header;
use hyper::http::uri::Authority;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use crate::cache::Document;
use crate::page;

/// The most connections. A new one replaces the oldest, so idle clients cannot lock out a scrape.
const CONNECTION_LIMIT: usize = 64;

/// The time in which a connection must send its only request and read the response.
const LIFETIME: Duration = Duration::from_secs(10);

/// The most bytes of a request. Browsers add the cookies of other services on the same host.
const HEAD_LIMIT: usize = 16 * 1024;

/// The pause after a failed accept, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0";

const FOREIGN_HOST: &str = "unknown Host header; add the name with --allow-host\n";

type Refusal = (StatusCode, &'static str);

struct Site {
    hosts: Vec<String>,
    source: Arc<Mutex<dyn FnMut(Document) -> Bytes + Send>>,
}

/// Validates the value of `--allow-host`.
///
/// # Errors
/// If it is not a bare host.
pub fn parse_host(text: &str) -> Result<String, &'static str> {
    match text.parse::<Authority>() {
        Ok(it) if it.host() == text && !text.contains('*') => Ok(text.to_ascii_lowercase()),
        Ok(_) | Err(_) => Err("expected a host name without scheme, port or wildcard"),
    }
}

/// Serves until it is dropped. `source` may block, and is called for one request at a time.
pub async fn serve(
    listener: TcpListener,
    hosts: Vec<String>,
    source: impl FnMut(Document) -> Bytes + Send + 'static,
) {
    let source = Arc::new(Mutex::new(source));
    let site = Arc::new(Site { hosts, source });
    let mut connections: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.retain(|task| !task.is_finished());
        if connections.len() == CONNECTION_LIMIT
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
            let _ = oldest.await;
        }
        connections.push_back(tokio::spawn(Arc::clone(&site).converse(stream)));
    }
}

impl Site {
    async fn converse(self: Arc<Self>, stream: TcpStream) {
        let Ok(local) = stream.local_addr() else {
            return;
        };
        let service = service_fn(|request| self.respond(local.ip(), request));
        let connection = http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(HEAD_LIMIT)
            .serve_connection(TokioIo::new(stream), service);
        // Clients' errors are not logged, because any client could fill the log.
        let _ = tokio::time::timeout(LIFETIME, connection).await;
    }

    async fn respond(
        &self,
        local: IpAddr,
        request: Request<Incoming>,
    ) -> hyper::http::Result<Response<Full<Bytes>>> {
        let (status, (kind, body)) = match self.route(local, &request).await {
            Ok(content) => (StatusCode::OK, content),
            Err((status, text)) => (status, ("text/plain", text.into())),
        };
        Response::builder()
            .status(status)
            .header(header::CONTENT_TYPE, format!("{kind}; charset=utf-8"))
            .header(header::ALLOW, "GET, HEAD")
            .header(header::CACHE_CONTROL, "no-store")
            .header(header::CONTENT_SECURITY_POLICY, POLICY)
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
            .header("cross-origin-resource-policy", "same-origin")
            .body(Full::new(body))
    }

    async fn route(
        &self,
        local: IpAddr,
        request: &Request<Incoming>,
    ) -> Result<(&'static str, Bytes), Refusal> {
        if !host(request).is_some_and(|host| self.is_own(local, &host)) {
            return Err((StatusCode::MISDIRECTED_REQUEST, FOREIGN_HOST));
        }
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return Err((StatusCode::METHOD_NOT_ALLOWED, "this server is read-only\n"));
        }
        if !request.body().is_end_stream() {
            return Err((
                StatusCode::PAYLOAD_TOO_LARGE,
                "a request must have no body\n",
            ));
        }
        match request.uri().path() {
            "/" => Ok(("text/html", self.fetch(Document::Page).await?)),
            "/metrics" => Ok((OPENMETRICS, self.fetch(Document::Metrics).await?)),
            "/page.css" => Ok(("text/css", page::STYLE.into())),
            "/page.js" => Ok(("text/javascript", page::SCRIPT.into())),
            "/icon.svg" => Ok(("image/svg+xml", page::ICON.into())),
            _ => Err((StatusCode::NOT_FOUND, "not found; try / or /metrics\n")),
        }
    }

    /// Without this check, a web site could point its own name at this address (DNS rebinding), and
    /// read the page through an operator's browser.
    fn is_own(&self, local: IpAddr, host: &str) -> bool {
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        address.is_ok_and(|it| it.is_loopback() || it == local.to_canonical())
            || host == "localhost"
            || self.hosts.iter().any(|it| it == host)
    }

    async fn fetch(&self, document: Document) -> Result<Bytes, Refusal> {
        // The task owns the guard, so a client that hangs up cannot cause a concurrent poll.
        let mut source = Arc::clone(&self.source).lock_owned().await;
        let result = tokio::task::spawn_blocking(move || source(document)).await;
        result.map_err(|_| {
            (
                StatusCode::INTERNAL_SERVER_ERROR,
                "see the exporter's log\n",
            )
        })
    }
}

/// The host that a request is for; `None` unless it has exactly one valid Host header.
fn host(request: &Request<Incoming>) -> Option<String> {
    let mut headers = request.headers().get_all(header::HOST).iter();
    let header = Authority::try_from(headers.next()?.as_bytes()).ok()?;
    let host = request.uri().host().unwrap_or(header.host());
    headers.next().is_none().then(|| host.to_ascii_lowercase())
}
