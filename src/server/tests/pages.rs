//! The pages for people: every link leads somewhere, and only the dashboard's style sheet is allowed.

use std::collections::BTreeMap;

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
    let (mut pages, mut links) = (BTreeMap::new(), vec!["/docs".to_owned()]);
    while let Some(link) = links.pop() {
        assert!(link.starts_with('/'), "{link} is on another host");
        let (path, id) = link.split_once('#').unwrap_or((&link, ""));
        if !pages.contains_key(path) {
            let shown = page(path).await;
            assert_eq!(shown.status, StatusCode::OK, "{path}");
            if path.starts_with("/docs") || path.starts_with("/problems") {
                let policy = shown.headers["content-security-policy"].to_str().expect("text");
                assert!(policy.starts_with("default-src 'none'; style-src 'self';"), "{policy}");
                let own = between(&shown.text, "href=\"", "\"")
                    .into_iter()
                    .filter(|link| !link.starts_with("/assets/"));
                links.extend(own.map(str::to_owned));
            }
            pages.insert(path.to_owned(), shown.text);
        }
        assert!(id.is_empty() || pages[path].contains(&format!("id=\"{id}\"")), "{link}");
    }
    assert!(pages.len() > 150, "{}", pages.len());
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
