//! The style sheet, the scripts and the icon. Their paths contain a checksum of all of them, so browsers cache them until the next release.

use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};

/// The route of [`asset`].
pub const ASSETS_PATH: &str = "/assets/{version}/{name}";
const SCRIPT: &str = "text/javascript; charset=utf-8";
/// Tokens, then the frame, the components, and what only some pages have.
const STYLE: &str = concat!(
    include_str!("assets/tokens.css"),
    include_str!("assets/frame.css"),
    include_str!("assets/components.css"),
    include_str!("assets/pages.css"),
);
const FILES: [(&str, &str, &str); 17] = [
    ("style.css", "text/css; charset=utf-8", STYLE),
    ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
    ("page.js", SCRIPT, include_str!("assets/page.js")),
    ("parts.js", SCRIPT, include_str!("assets/parts.js")),
    ("live.js", SCRIPT, include_str!("assets/live.js")),
    ("keys.js", SCRIPT, include_str!("assets/keys.js")),
    ("charts.js", SCRIPT, include_str!("assets/charts.js")),
    ("preview.js", SCRIPT, include_str!("assets/preview.js")),
    ("dev.js", SCRIPT, include_str!("assets/dev.js")),
    ("dialogs.js", SCRIPT, include_str!("assets/dialogs.js")),
    ("grids.js", SCRIPT, include_str!("assets/grids.js")),
    ("output.js", SCRIPT, include_str!("assets/output.js")),
    ("reading.js", SCRIPT, include_str!("assets/reading.js")),
    ("retry.js", SCRIPT, include_str!("assets/retry.js")),
    ("submit.js", SCRIPT, include_str!("assets/submit.js")),
    ("unsaved.js", SCRIPT, include_str!("assets/unsaved.js")),
    ("zone.js", SCRIPT, include_str!("assets/zone.js")),
];
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let all = FILES.map(|(.., text)| text).concat();
    format!("{:08x}", crc32fast::hash(all.as_bytes()))
});

/// The path of an asset, such as `style.css`.
pub fn asset_path(name: &str) -> String {
    format!("/assets/{}/{name}", *VERSION)
}

/// Serves an asset. It needs no [`Host`](crate::Host), so a node can serve it before it is ready.
pub async fn asset(Path((version, name)): Path<(String, String)>) -> Response {
    let Some((_, kind, text)) = FILES.into_iter().find(|(known, ..)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    // Behind a load balancer the page may have come from a node of another release.
    let cache = if version == *VERSION {
        "max-age=31536000, immutable"
    } else {
        "no-store"
    };
    ([(CONTENT_TYPE, kind), (CACHE_CONTROL, cache)], text).into_response()
}
