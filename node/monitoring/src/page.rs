//! The console: a self-contained HTML document that polls the node for its data.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = concat!(
    include_str!("format.js"),
    include_str!("chart.js"),
    include_str!("page.js")
);

/// The page with its CSS and JavaScript inlined.
pub static HTML: LazyLock<String> = LazyLock::new(|| {
    let html = include_str!("page.html");
    let html = html.replace("/* page.css */", STYLE);
    html.replace("/* page.js */", SCRIPT)
});

/// The Content-Security-Policy: allows only the inlined script and style, and requests only to this node.
pub static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = |text: &str| STANDARD.encode(Sha256::digest(text));
    format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        hash(SCRIPT),
        hash(STYLE)
    )
});
