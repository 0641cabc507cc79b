//! Takes the ledger to a new cluster on the same machines, by an import or by a restore. Its jobs go on meanwhile.
//!
//! The commands need real sockets and files, so their steps are repeated here, with the product's routes and store.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use xcron_cluster::raft::recover::found_restored;
use xcron_core::backup::{BackupPart, restored_generation};
use xcron_core::export::{ImportPlan, ReadLine};
use xcron_runtime::clock::SystemClock;
use xcron_storage::identity::{self, Identity, IdentityStore};
use xcron_storage::store::{GroupStore, Kv};
use xcron_storage::wal;
use xcron_types::id::{GroupCount, GroupId};

use crate::dice::SeededEntropy;
use crate::disk::SimKv;
use crate::stage::Act;
use crate::workload::ledger::Accountant;

impl Accountant {
    /// Exports the tasks, and imports them into an empty cluster.
    pub async fn export_and_import(&mut self) -> anyhow::Result<()> {
        let export = String::from_utf8(self.client.download("/v1/export").await.concat())?;
        self.read().await;
        self.lose_cluster("Import").await;
        self.stage.found(self.stage.options.nodes).await;
        self.set_alerts().await;
        let raised = self
            .client
            .ask_for(Method::POST, "/v1/cluster/generations:raise", String::new())
            .await
            .unwrap_or_default();
        anyhow::ensure!(raised["generation"].is_u64(), "{raised}");
        for line in export.lines() {
            let id = ImportPlan::of(&ReadLine::from_json(line.as_bytes())?)?.id;
            let response = self
                .client
                .ask_for(Method::POST, &format!("/v1/tasks/{id}/import"), line.to_owned())
                .await
                .unwrap_or_default();
            anyhow::ensure!(response["id"] == id, "{response}");
        }
        Ok(())
    }

    /// Makes a backup, works on for a while, loses every machine, and restores the backup.
    pub async fn back_up_and_restore(&mut self) -> anyhow::Result<()> {
        let (groups, from_us) = (
            GroupCount::new(self.stage.options.groups).expect("valid"),
            self.stage.now_us(),
        );
        let mut parts = Vec::new();
        for group in groups.with_directory() {
            let query = if group == GroupId::DIRECTORY {
                String::new()
            } else {
                format!("?group={}", group.0)
            };
            for part in self.client.download(&format!("/v1/backup{query}")).await {
                parts.push(BackupPart::decode(&part)?);
            }
        }
        let lost_ms = self.dice.within(2_000..45_000);
        self.work(lost_ms).await;
        self.lose_cluster("Restore").await;
        self.restore(groups, &parts).await?;
        let undone_us = from_us..self.stage.now_us();
        self.stage.recorder.lock().ledger.undone_us.push(undone_us);
        for node in 0..self.stage.options.nodes {
            self.stage.restart(node).await;
            self.stage.ready(node).await;
        }
        Ok(())
    }

    async fn lose_cluster(&mut self, why: &str) {
        self.stage.breaks(None, why);
        self.stage
            .act_at_once((0..self.stage.options.nodes).map(Act::Wipe))
            .await;
        self.stage.recorder.lock().begin_cluster();
        self.client.hang_up();
    }

    /// Makes the first disk that of the only node of a new cluster.
    async fn restore(&mut self, groups: GroupCount, parts: &[BackupPart]) -> anyhow::Result<()> {
        let mount = self.stage.disks[0].mount();
        let mut identity = Identity::founding(groups, &SeededEntropy::new(self.stage.dice("restored identity")));
        let kv: Arc<dyn Kv> = Arc::new(SimKv::new(mount.clone(), Arc::new(|_, _| {})));
        let options = wal::Options {
            new_log_id: self.dice.bits(),
            segment_bytes: 1 << 20,
            ..wal::Options::default()
        };
        let clock = Arc::new(SystemClock::default());
        let (log, mut writer) = wal::open(Arc::new(mount.clone()), options, clock, Arc::default(), Arc::default())?;
        let writing = tokio::spawn(async move {
            while !matches!(writer.step(Some(Duration::ZERO)), wal::WriterStep::Ended) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        let highest = parts.iter().map(|part| part.head.state.generation).max().unwrap_or(0);
        for group in groups.with_directory() {
            let (store, mut meta) = GroupStore::open(kv.clone(), groups, group)?;
            let rows = parts
                .iter()
                .filter(|part| part.head.group == group)
                .flat_map(|part| part.rows.clone());
            meta.applied = found_restored(&log, group, identity.node).await?;
            meta.state.generation = restored_generation(highest, self.now_ms());
            store.restore(&mut meta, rows.collect())?;
            store.recount_runs(&mut meta)?;
        }
        kv.persist().await?;
        writing.abort();
        identity.stage = identity::Stage::Settled;
        Ok(mount.save(&identity)?)
    }
}
