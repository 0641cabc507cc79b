//! `xcron task explain`: prints the node's description of a task, and says where to look if its job has failed.

use crate::online::Api;
use crate::output::Show;
use crate::task::logs::run::Run;
use crate::task::schedule::{in_zone_of, look_up_zone};
use crate::task::wait::explanation;
use crate::{complain, print};
use xcron_types::explain::ExplainQuery;
use xcron_types::json::ScheduleTime;
use xcron_types::text::escaped;

pub(super) async fn run(
    api: &Api,
    show: Show,
    id: &str,
    due: Option<ScheduleTime>,
    has_heading: bool,
) -> anyhow::Result<()> {
    let due = in_zone_of(api, Some(id), due).await?;
    let query = ExplainQuery { due, language: None };
    let response = api.sdk().tasks().explain(id).query(&query).send().await?;
    if !show.is_for_people() {
        return show.one(&response.body, "id");
    }

    if has_heading {
        print(&format!("{id}:\n"))?;
    }
    let times = show.times(look_up_zone(api, show, id).await.as_deref());
    let line = |sentence: &String| escaped(&times.format_within(sentence)).into_owned() + "\n";
    let sentences = response.value.text.iter().chain(&response.value.notes);
    print(&sentences.map(line).collect::<String>())?;

    note_failed_job(api, id).await;
    Ok(())
}

/// If the latest run's job has failed, prints its message, which has a command's exit code, and points to its output.
/// The node's description omits both, because they need the scope `write`. This is only advice, so an error is ignored.
async fn note_failed_job(api: &Api, id: &str) {
    let Ok(Some(run)) = Run::find(api.auxiliary_client(), id, None).await else {
        return;
    };
    if !run.has_failed_job() {
        return;
    }

    if let Some(message) = run.log.last().and_then(explanation) {
        complain(&format!("the job reported: {}", escaped(message)));
    }
    complain(&format!(
        "next: 'xcron task logs {id} {}' prints the job's output",
        run.fire_id
    ));
}
