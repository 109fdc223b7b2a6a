//! Routes and authorizes HTTP requests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use almandine_engine::report::{CommandThreadReport, Detail, NodeReport};
use almandine_monitoring::access::{self, Access};
use almandine_monitoring::console::diagnosis::Viewer;
use almandine_monitoring::console::status;
use almandine_monitoring::health::{HealthCheck, HealthResult, Phase};
use almandine_monitoring::metrics::{self, Style};
use almandine_monitoring::page;

use super::reports::MAX_AGE;
use super::request::{BadRequest, Method, Request};
use super::response::{Response, Status};
use super::{HttpContext, diagnosis};

const JSON: &str = "application/json";
const PLAIN: &str = "text/plain";
const ALLOWED: &str = "Allow: GET, HEAD, OPTIONS";
const CHALLENGE: &str = "WWW-Authenticate: Basic realm=\"Almandine\", charset=\"UTF-8\"";

/// The endpoints other than health checks.
#[derive(Clone, Copy)]
enum Endpoint {
    Page,
    Status,
    Diagnosis,
    Metrics,
}

const ENDPOINTS: [(&str, Endpoint); 4] = [
    ("/", Endpoint::Page),
    ("/status.json", Endpoint::Status),
    ("/diagnosis.json", Endpoint::Diagnosis),
    (access::METRICS_PATH, Endpoint::Metrics),
];

pub(super) async fn respond(
    context: &HttpContext,
    request: &Request,
    peer: SocketAddr,
    is_secure: bool,
) -> Response {
    let params = context.node.params();
    let is_known_host = |host: &String| access::is_allowed_host(host, &params);
    if !request.host.as_ref().is_none_or(is_known_host) {
        let line = "unknown Host: use the node's IP address, or add the name to http-hosts";
        return Response::line(Status::MISDIRECTED, line);
    }
    if request.method == Method::Other {
        return Response {
            extra_headers: &[ALLOWED],
            ..Response::line(
                Status::METHOD_NOT_ALLOWED,
                "only GET, HEAD and OPTIONS are allowed",
            )
        };
    }
    if let Some(check) = HealthCheck::parse(&request.path, &request.query) {
        return match check {
            Ok(check) => {
                let report = NodeReport::collect(&context.node);
                health(request, &check.evaluate(context.phase(), &report))
            }
            Err(reason) => Response::line(Status::BAD_REQUEST, reason),
        };
    }
    let Some(&(path, endpoint)) = ENDPOINTS.iter().find(|(path, _)| *path == request.path) else {
        let line = "not found; try /, /metrics, /healthz, /readyz, /active, /primary or /replica";
        return Response::line(Status::NOT_FOUND, line);
    };
    // Without a challenge, a browser sends no password.
    if params.http_tls && !is_secure {
        let line = "use https://; only the health checks are available over plain HTTP";
        return Response::line(Status::BAD_REQUEST, line);
    }
    if request.method == Method::Options {
        return Response {
            extra_headers: &[ALLOWED],
            ..Response::text(Status::OK, PLAIN, String::new())
        };
    }
    match access::access(&context.node, peer, path, request.authorization.as_deref()) {
        Access::Granted => render(context, request, peer.ip(), endpoint).await,
        Access::NeedsPassword => Response {
            extra_headers: &[CHALLENGE],
            ..Response::line(
                Status::UNAUTHORIZED,
                "authentication required: log in as a user with permission for INFO",
            )
        },
        Access::Protected => Response::line(
            Status::FORBIDDEN,
            "protected mode: without a password, only local clients may read this endpoint (see requirepass and protected-mode)",
        ),
    }
}

/// Builds a health check response. The status is the same for every method, because load balancers use all of them.
fn health(request: &Request, result: &HealthResult) -> Response {
    let status = match result.ok {
        true => Status::OK,
        false => Status::UNAVAILABLE,
    };
    match request.prefers(JSON, PLAIN) {
        true => Response::text(status, JSON, result.json()),
        false => Response::line(status, &result.reason),
    }
}

async fn render(
    context: &HttpContext,
    request: &Request,
    peer: IpAddr,
    endpoint: Endpoint,
) -> Response {
    let viewer = || Viewer::new(request.authorization.as_deref(), peer);
    let detail = match endpoint {
        Endpoint::Page => {
            return Response {
                policy: &page::POLICY,
                ..Response::text(Status::OK, "text/html; charset=utf-8", page::HTML.clone())
            };
        }
        Endpoint::Diagnosis => {
            context.console.borrow_mut().mark_in_use(Instant::now());
            let text = diagnosis::render(context, &viewer()).await;
            return Response::text(Status::OK, JSON, text);
        }
        Endpoint::Status => Detail::Basic,
        Endpoint::Metrics => Detail::Latencies,
    };
    let latest = context.reports.latest(detail).await;
    let thread_report = latest.as_ref().map(|(report, age)| (&**report, *age));
    if let Endpoint::Status = endpoint {
        let node = NodeReport::collect(&context.node);
        let (mut console, now) = (context.console.borrow_mut(), Instant::now());
        console.mark_in_use(now);
        // Without a password the console is open, even if the default user may not read the slow log.
        let user = viewer().authorize(&node.params, &context.node.accounts.acl());
        let text = status::render(
            now,
            context.phase(),
            &node,
            thread_report,
            &console,
            user.as_deref(),
        );
        return Response::text(Status::OK, JSON, text);
    }
    let style = match request.prefers("application/openmetrics-text", PLAIN) {
        true => Style::OpenMetrics,
        false => Style::Prometheus,
    };
    let text = match latest
        .as_ref()
        .and_then(|latest| context.rendered(latest, style))
    {
        Some(text) => text,
        None => {
            let text = metrics::render(&NodeReport::collect(&context.node), thread_report, style);
            let rendered = latest.map(|(report, _)| Rendered {
                report,
                style,
                text: text.clone(),
            });
            context.rendered.replace(rendered);
            text
        }
    };
    Response::text(Status::OK, style.content_type(), text)
}

/// The last `/metrics` body, reused until there is a new report from the command thread.
pub(super) struct Rendered {
    report: Arc<CommandThreadReport>,
    style: Style,
    text: String,
}

impl HttpContext {
    /// Returns the cached body for this report and format, if the report is still fresh.
    fn rendered(
        &self,
        (report, age): &(Arc<CommandThreadReport>, Duration),
        style: Style,
    ) -> Option<String> {
        let last = self.rendered.borrow();
        let last = last.as_ref().filter(|last| {
            *age < MAX_AGE && last.style == style && Arc::ptr_eq(&last.report, report)
        });
        last.map(|last| last.text.clone())
    }

    pub(super) fn phase(&self) -> Phase {
        match self.shards.is_served.get() {
            None => Phase::Loading,
            Some(()) if self.node.is_shutting_down() => Phase::ShuttingDown,
            Some(()) => Phase::Serving,
        }
    }
}

impl From<BadRequest> for Response {
    fn from(error: BadRequest) -> Response {
        let (status, line) = match error {
            BadRequest::Malformed => (
                Status::BAD_REQUEST,
                "this port expects HTTP/1; Redis clients must use the data port",
            ),
            BadRequest::TooLong => (Status::HEAD_TOO_LARGE, "the request headers are too large"),
            BadRequest::Body => (
                Status::CONTENT_TOO_LARGE,
                "request bodies are not supported",
            ),
            BadRequest::Host => (
                Status::BAD_REQUEST,
                "an HTTP/1.1 request needs exactly one Host header",
            ),
        };
        Response::line(status, line)
    }
}
