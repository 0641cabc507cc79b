//! The pages for people: every link leads somewhere, and only their own style sheet is allowed.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

use super::*;
use xcron_types::problem::Code;

/// What stands between these two texts, each time.
fn between<'t>(text: &'t str, start: &str, end: &str) -> Vec<&'t str> {
    let parts = text.split(start).skip(1);
    parts.map(|part| part.split(end).next().unwrap_or_default()).collect()
}

#[tokio::test]
async fn every_link_of_the_pages_leads_somewhere() {
    let (app, readiness) = app_with(FakeTasks::default());
    readiness.send_replace(Readiness::Ready);
    let page = async |path: &str| {
        let request = request(Method::GET, path).header("accept", "text/html,*/*");
        send(&app, request.body(Body::empty()).expect("a request")).await
    };
    let mut links = 0;
    for path in ["/docs", "/problems", "/problems/unknown"] {
        let shown = page(path).await;
        assert_eq!(shown.status, StatusCode::OK, "{path}");
        let style = between(&shown.text, "<style>", "</style>")[0];
        let digest = STANDARD.encode(Sha256::digest(style));
        let policy = shown.headers["content-security-policy"].to_str().expect("text");
        assert!(
            policy.starts_with(&format!("default-src 'none'; style-src 'sha256-{digest}'")),
            "{policy}"
        );
        for link in between(&shown.text, "href=\"", "\"") {
            links += 1;
            assert!(link.starts_with(['/', '#']), "{link} is on another host");
            match link.strip_prefix('#') {
                Some(id) => assert!(shown.text.contains(&format!("id=\"{id}\"")), "{path}: {link}"),
                None => assert_eq!(page(link).await.status, StatusCode::OK, "{path}: {link}"),
            }
        }
    }
    assert!(links > 150, "{links}");
}

#[tokio::test]
async fn every_problem_has_its_page() {
    let (app, _readiness) = app_with(FakeTasks::default());
    for code in Code::ALL {
        let page = get(&app, &format!("/problems/{code}")).await;
        assert!(
            page.status == StatusCode::OK && page.text.contains(code.title()),
            "{}",
            page.text
        );
    }
    let unknown = get(&app, "/problems/%3Cb%3E").await;
    assert_eq!(unknown.status, StatusCode::NOT_FOUND);
    assert!(!unknown.text.contains("<b>"));
}
