//! The client has a method for each operation of the OpenAPI document.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use crate::Client;
use crate::tests::{Script, ok};
use xcron_types::alerts::{ChannelDefinition, ChannelKind};
use xcron_types::json::Timestamp;
use xcron_types::operations::{BulkAction, BulkRequest};
use xcron_types::tasks::{BackfillRequest, DateOrTime, Filter};
use xcron_types::tokens::{NewToken, Scope};

#[derive(Deserialize)]
struct Document {
    paths: BTreeMap<String, BTreeMap<String, Value>>,
}

/// `X` stands for every id and name.
async fn call_all(client: &Client) {
    fn any<T: Default>() -> T {
        T::default()
    }
    macro_rules! call {
        ($calls:expr; $($method:ident($($argument:expr),*))*) => { $($calls.$method($($argument),*).raw().await.expect("sent");)* };
    }
    let (from, to) = (
        DateOrTime::Time(Timestamp::from_millis(0)),
        DateOrTime::Time(Timestamp::from_millis(1)),
    );
    let token = NewToken {
        name: String::new(),
        scope: Scope::Read,
        namespace: None,
        expires_in: None,
    };
    let channel = ChannelDefinition::new(ChannelKind::Slack, "");
    call! {
        client.tasks();
        create(&any()) get("X") put("X", &any()) update("X", &any()) delete("X") undelete("X", &any(), &any())
        pause("X", &any()) resume("X") run("X") revisions("X") rollback("X", 1) skip_next("X") touch("X", &any()) explain("X")
        preview_schedule(&any()) test_callback(&any()) list() count() batch(&[])
    }
    call! {
        client;
        backup_log(&any()) restore_cluster(&any()) freeze() unfreeze() list_overdue(&any()) health_report() resolve_expired("")
        cancel_run("X", &any()) report_job("X", &xcron_types::jobs::ReportRequest::new(xcron_types::jobs::ReportStatus::Running))
        backfill("X", &BackfillRequest::new(from, to)) list_fires("X")
        bulk(&BulkRequest::new(Filter::default(), BulkAction::Run))
        list_operations() get_operation("X") cancel_operation("X") list_failed(&any()) redrive(&any()) forecast()
        resolve_fires(&any()) get_request("X", None) get_deletion("X")
        list_periods("X", &any()) resolve_period("X", "X", "") position_task("X", &any()) raise_generations()
        send_job_output("X", &any()) get_live_output("X")
        import_task("X", "{}") retry_runs(&any()) list_ledgers() purge_ledger("X", "")
        import_ledger("X", &xcron_types::ledgers::LedgerContent::new(xcron_types::v1::PeriodUnit::Day, any()))
        list_runs(&any()) stats(&any()) list_alert_messages("X")
        list_calendars() get_calendar("X") put_calendar("X", &any()) delete_calendar("X") clock()
        list_flows() get_flow("X") put_flow("X", &any()) pause_flow("X", &any()) resume_flow("X")
        list_channels() get_channel("X") put_channel("X", &channel) delete_channel("X") test_channel("X")
        list_alerts() get_alert("X") put_alert("X", &any()) delete_alert("X")
        list_namespaces() get_namespace("X") put_namespace("X", &any()) get_default_quota() put_default_quota(&any()) limits()
        update_flow("X", &any()) update_channel("X", &any()) update_alert("X", &any())
        update_namespace("X", &any()) update_default_quota(&any())
        list_tokens() create_token(&token) revoke_token("X") whoami() get_secret("X") audit()
        cluster() cluster_settings() activity() init_cluster() drain_node("X") remove_node("X") set_replicas(&xcron_types::cluster::SetReplicas { replicas: None })
        resume_firing() verify_cluster() accept_clock() export(false) export_limits() backup_group(0) complete_backup()
    }
    drop(client.events(&any()).await.expect("sent"));
    drop(client.advance_clock(&any()).await.expect("sent"));
}

#[tokio::test]
async fn every_v1_operation_has_a_method() {
    let document: Document = serde_json::from_str(include_str!("../../../doc/openapi.json")).expect("valid");
    let mut operations = BTreeSet::new();
    for (path, methods) in document.paths.iter().filter(|(path, _)| path.starts_with("/v1/")) {
        let path = path
            .replace("{id}", "X")
            .replace("{label}", "X")
            .replace("{token}", "X")
            .replace("{name}", "X");
        operations.extend(methods.keys().map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let script = Script::new(std::iter::repeat_with(|| ok("")).take(200));
    Box::pin(call_all(&script.client())).await;
    let called = script.each(|request| format!("{} {}", request.method(), request.uri().path()));
    assert_eq!(BTreeSet::from_iter(called), operations);
}
