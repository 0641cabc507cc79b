//! The round trip between two nodes exceeds the ping timeout. The health report must call the link slow, and not blame
//! a firewall.

use hyper::Method;

use crate::net::Link;
use crate::stage::Stage;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    stage.breaks(None, "SlowLink");
    let slow = Link {
        extra_us: 700_000,
        ..Link::default()
    };
    stage.net.set_link(0, 1, slow);
    stage.sleep_ms(20_000).await;
    let report = stage.client(0, 2).send(Method::GET, "/v1/health", String::new()).await;
    let report = report.unwrap_or_default().to_string();
    stage.demand(
        report.contains("open but slow") && !report.contains("firewall"),
        &format!("the link is reported as slow: {report}"),
    );
    stage.recover(5_000).await;
}
