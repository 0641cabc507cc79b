//! `xcron export --backup`: replays a continuous backup, and writes each task as it was just before its delete.
//!
//! Restoring the backup to one point in time would not be enough to undo the deletes: it would miss any task that was
//! created, and any edit that was made, between that point and the task's delete.

use std::io::Write;
use std::path::Path;

use anyhow::{Context, ensure};
use tempfile::TempDir;

use crate::backup::{Point, store_config};
use crate::{complain, process};
use xcron_core::backup::log::LogRead;
use xcron_core::export::text;
use xcron_core::task::TaskView;
use xcron_runtime::secret::read_key_file;
use xcron_server::node::{Replaying, Restoring};
use xcron_storage::header_keys::HeaderKeys;
use xcron_types::instant::rfc3339_ms;

/// Exports the tasks that were deleted after the time `point`, by replaying the continuous backup at `location`.
///
/// `namespace` limits the export to one namespace. `header_key_file` has the keys that decrypt secret HTTP headers.
pub(super) async fn write(
    location: &str,
    point: &Point,
    header_key_file: Option<&Path>,
    namespace: Option<&str>,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    // The temporary store will hold the users' tasks, so other accounts must not be able to read its files.
    process::make_files_private();

    let keys = match header_key_file {
        Some(path) => read_header_keys(path).context("--header-key-file")?,
        None => HeaderKeys::default(),
    };

    // Restore the backup up to `point` into a temporary store.
    let scratch = TempDir::with_prefix(Restoring::SCRATCH_PREFIX)?;
    let config = store_config()?;
    let mut backup = point.open_for_export(location, scratch.path(), &config).await?;
    let mut temporary_store = Replaying::begin(scratch.path(), &config)?;
    backup.read(async |part| Ok(temporary_store.add(part)?)).await?;

    // Apply the log entries after `point` to that store, and write each task that they delete.
    let from_ms = backup.at_ms()?;
    let mut exporter = Exporter {
        namespace,
        keys,
        out,
        exported_count: 0,
        complete_until_ms: from_ms,
    };
    backup
        .read_log_after_restore_point(async |batch| exporter.replay(&batch, &mut temporary_store))
        .await
        .context("the export is incomplete")?;

    let exported_count = exporter.exported_count;
    let from = rfc3339_ms(from_ms);
    let to = rfc3339_ms(exporter.complete_until_ms);
    complain(&format!(
        "exported {exported_count} tasks that were deleted between {from} and {to}, where the backup ends"
    ));
    Ok(())
}

/// Writes the tasks that a backup's log deletes to `out`.
struct Exporter<'a, W> {
    /// The only namespace to export, or `None` for all.
    namespace: Option<&'a str>,
    keys: HeaderKeys,
    out: &'a mut W,
    exported_count: u64,
    /// The export is known to have every delete up to this time.
    complete_until_ms: u64,
}

impl<W: Write> Exporter<'_, W> {
    /// Applies one batch of log entries to `store`, and writes each task that they delete.
    fn replay(&mut self, batch: &LogRead, store: &mut Replaying) -> anyhow::Result<()> {
        // The store's callback cannot fail. So keep the first error for later, and write no more tasks after it.
        let mut write_result: anyhow::Result<()> = Ok(());
        let mut on_delete = |deleted_task: TaskView| {
            if write_result.is_ok() {
                write_result = self.write_if_selected(deleted_task);
            }
        };
        store.replay_with(batch, Some(&mut on_delete))?;
        write_result?;

        // The backup began to fetch this batch at `began_ms`. Unless the batch was cut short, the export now has every
        // delete up to that time.
        if batch.is_whole() {
            self.complete_until_ms = self.complete_until_ms.max(batch.began_ms);
        }
        Ok(())
    }

    fn write_if_selected(&mut self, view: TaskView) -> anyhow::Result<()> {
        let is_selected = self
            .namespace
            .is_none_or(|namespace| namespace == view.task.id.namespace());
        if !is_selected {
            return Ok(());
        }

        self.exported_count += 1;
        write_task(view, &self.keys, &mut *self.out)
    }
}

fn read_header_keys(path: &Path) -> anyhow::Result<HeaderKeys> {
    let (text, _) = read_key_file(path)?;
    Ok(HeaderKeys::parse(&text)?)
}

fn write_task(TaskView { task, state }: TaskView, keys: &HeaderKeys, out: &mut impl Write) -> anyhow::Result<()> {
    let task = keys.open(task);
    ensure!(
        !task.definition.callback.has_sealed(),
        "the headers of task {} are encrypted; pass their key with --header-key-file",
        task.id
    );
    Ok(out.write_all(text(&task, &state, None)?.as_bytes())?)
}
