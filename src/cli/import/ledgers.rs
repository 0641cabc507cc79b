//! Imports the ledgers that do not arrive together with their task: retired ones, and those whose id is in use.

use serde::Deserialize;

use crate::import::requests::{Imported, send};
use xcron_client::Client;
use xcron_types::id::DEFAULT;
use xcron_types::ledgers::LedgerContent;
use xcron_types::periods::{ExportedLedger, PeriodPolicy};
use xcron_types::problem::Code;

/// The fields of an exported task that make up its ledger.
#[derive(Debug, Deserialize)]
pub(super) struct Ledger {
    id: String,
    namespace: Option<String>,
    period: PeriodPolicy,
    #[serde(rename = "ledger")]
    content: ExportedLedger,
}

/// Adds the results of the ledgers to `results`, which has those of the same part's tasks.
pub(super) async fn import(
    client: &Client,
    ledgers: Vec<(String, Ledger, bool)>,
    results: &mut Vec<Imported>,
) -> anyhow::Result<()> {
    for (name, ledger, has_task) in ledgers {
        let request = client.import_ledger(&ledger.id, &LedgerContent::new(ledger.period.unit, ledger.content));
        let request = request.param("namespace", ledger.namespace.as_deref().unwrap_or(DEFAULT));
        if !has_task {
            results.push((name, send(request).await?.map(drop)));
        } else if let Some((_, Err(refused))) = results.iter_mut().find(|(own, _)| *own == name)
            && refused.code == Code::IdTaken
        {
            let result = send(request)
                .await?
                .map_or_else(|why| why.detail, |_| "only its ledger was imported".to_owned());
            refused.detail = format!("{}; {result}", refused.detail);
        }
    }
    Ok(())
}
