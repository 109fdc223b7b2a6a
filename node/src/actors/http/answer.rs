//! Routes and authorizes HTTP requests.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use almandine_engine::monitoring::access::{self, Access};
use almandine_engine::monitoring::health::{Answer, HealthCheck, Phase};
use almandine_engine::monitoring::metrics::{self, Style};
use almandine_engine::monitoring::{page, status};
use almandine_engine::report::{Detail, NodeReport, ShardReport};

use super::HttpContext;
use super::reports::FRESH;
use super::request::{BadRequest, Method, Request};
use super::response::{Response, Status};

const JSON: &str = "application/json";
const PLAIN: &str = "text/plain";
const ALLOWED: &str = "Allow: GET, HEAD, OPTIONS";
const CHALLENGE: &str = "WWW-Authenticate: Basic realm=\"Almandine\", charset=\"UTF-8\"";

/// The endpoints other than health checks.
enum Figures {
    Page,
    Status,
    Metrics,
}

pub(super) async fn answer(context: &HttpContext, request: &Request, peer: IpAddr) -> Response {
    let params = context.node.params();
    let is_ours = |host: &String| access::is_our_name(host, &params);
    if !request.host.as_ref().is_none_or(is_ours) {
        let line = "this node does not know itself by that name: ask for its address, or name it in http-hosts";
        return Response::line(Status::MISDIRECTED, line);
    }
    if request.method == Method::Other {
        return Response {
            more: &[ALLOWED],
            ..Response::line(Status::METHOD_NOT_ALLOWED, "only GET, HEAD and OPTIONS")
        };
    }
    if let Some(question) = HealthCheck::parse(&request.path, &request.query) {
        return match question {
            Ok(question) => {
                let report = NodeReport::take(&context.node);
                health(request, &question.answer(context.phase(), &report))
            }
            Err(reason) => Response::line(Status::BAD_REQUEST, reason),
        };
    }
    let figures = match request.path.as_str() {
        "/" => Figures::Page,
        "/status.json" => Figures::Status,
        "/metrics" => Figures::Metrics,
        _ => {
            let line = "there are /, /metrics, /healthz, /readyz, /primary and /replica";
            return Response::line(Status::NOT_FOUND, line);
        }
    };
    if request.method == Method::Options {
        return Response {
            more: &[ALLOWED],
            ..Response::text(Status::OK, PLAIN, String::new())
        };
    }
    match access::access(
        &params,
        &context.node.accounts.acl(),
        peer,
        request.authorization.as_deref(),
    ) {
        Access::Granted => show(context, request, figures).await,
        Access::NeedsPassword => Response {
            more: &[CHALLENGE],
            ..Response::line(
                Status::UNAUTHORIZED,
                "this takes the password of a user who may call INFO and SLOWLOG GET",
            )
        },
        Access::Protected => Response::line(
            Status::FORBIDDEN,
            "the node is protected: without a password it tells this to its own machine only (requirepass, protected-mode)",
        ),
    }
}

/// Builds a health check response. The status is the same for every method, because load balancers use all of them.
fn health(request: &Request, answer: &Answer) -> Response {
    let status = match answer.ok {
        true => Status::OK,
        false => Status::UNAVAILABLE,
    };
    match request.prefers(JSON, PLAIN) {
        true => Response::text(status, JSON, answer.json()),
        false => Response::line(status, &answer.reason),
    }
}

async fn show(context: &HttpContext, request: &Request, figures: Figures) -> Response {
    let detail = match figures {
        Figures::Page => {
            return Response {
                policy: &page::POLICY,
                ..Response::text(Status::OK, "text/html; charset=utf-8", page::HTML.clone())
            };
        }
        Figures::Status => Detail::Plain,
        Figures::Metrics => Detail::Latencies,
    };
    let latest = context.reports.latest(detail).await;
    let shard = latest.as_ref().map(|(report, age)| (&**report, *age));
    if let Figures::Status = figures {
        let node = NodeReport::take(&context.node);
        let text = status::render(context.phase(), &node, shard, &context.history.borrow());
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
            let text = metrics::render(&NodeReport::take(&context.node), shard, style);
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

/// The last `/metrics` body, reused until there is a new shard report.
pub(super) struct Rendered {
    report: Arc<ShardReport>,
    style: Style,
    text: String,
}

impl HttpContext {
    /// Returns the cached body for this report and format, if the report is still fresh.
    fn rendered(
        &self,
        (report, age): &(Arc<ShardReport>, Duration),
        style: Style,
    ) -> Option<String> {
        let last = self.rendered.borrow();
        let last = last.as_ref().filter(|last| {
            *age < FRESH && last.style == style && Arc::ptr_eq(&last.report, report)
        });
        last.map(|last| last.text.clone())
    }

    fn phase(&self) -> Phase {
        match self.shards.is_served.get() {
            None => Phase::Loading,
            Some(()) if self.node.is_ending() => Phase::Ending,
            Some(()) => Phase::Serving,
        }
    }
}

impl From<BadRequest> for Response {
    fn from(flaw: BadRequest) -> Response {
        let (status, line) = match flaw {
            BadRequest::Malformed => (
                Status::BAD_REQUEST,
                "this port speaks HTTP/1; clients of Redis have another one",
            ),
            BadRequest::TooLong => (
                Status::HEAD_TOO_LARGE,
                "the head of the request is too long",
            ),
            BadRequest::Body => (Status::CONTENT_TOO_LARGE, "requests have no body here"),
            BadRequest::Host => (
                Status::BAD_REQUEST,
                "a request of HTTP/1.1 has one header Host",
            ),
        };
        Response::line(status, line)
    }
}
