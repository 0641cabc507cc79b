//! `xcron cluster resume-firing`: ends the hold with which a restored or recovered cluster can start.

use hyper::Method;

use crate::cli::online::Api;
use crate::cli::output::Show;

pub(super) async fn resume(api: &Api, show: Show) -> anyhow::Result<()> {
    let response = api.send(Method::POST, "/v1/cluster/resume-firing", String::new());
    let told = "firing is not held now; any overdue tasks fire as their misfire policy says";
    show.done("cluster", &response.await?, told)
}
