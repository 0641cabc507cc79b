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
use xcron_core::export::text;
use xcron_core::task::TaskView;
use xcron_runtime::secret::read_key_file;
use xcron_server::node::{Replaying, Restoring};
use xcron_storage::header_keys::HeaderKeys;
use xcron_types::instant::rfc3339_ms;

/// Writes the tasks that the continuous backup at `location` shows as deleted after the time `point`, of one namespace
/// or of all. `header_key_file` has the keys that decrypt the tasks' secret HTTP headers.
pub(super) async fn write(
    location: &str,
    point: &Point,
    header_key_file: Option<&Path>,
    namespace: Option<&str>,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    process::make_files_private();
    let keys = match header_key_file {
        Some(path) => read_header_keys(path).context("--header-key-file")?,
        None => HeaderKeys::default(),
    };

    // Restore the backup up to `point` into a temporary store.
    let scratch = TempDir::with_prefix(Restoring::SCRATCH_PREFIX)?;
    let config = store_config()?;
    let mut source = point.open_for_export(location, scratch.path(), &config).await?;
    let mut replaying = Replaying::begin(scratch.path(), &config)?;
    source.read(async |part| Ok(replaying.add(part)?)).await?;

    // Replay the rest, and write each task as it is deleted.
    let from_ms = source.at_ms()?;
    let mut complete_until_ms = from_ms;
    let mut exported_count = 0_u64;
    let replay = source.read_log_after_restore_point(async |batch| {
        // `on_delete` cannot return an error, so it keeps the first one here, and writes nothing after that.
        let mut write_result = Ok(());
        let mut on_delete = |view: TaskView| {
            let is_selected = namespace.is_none_or(|namespace| namespace == view.task.id.namespace());
            if is_selected && write_result.is_ok() {
                exported_count += 1;
                write_result = write_task(view, &keys, out);
            }
        };
        replaying.replay_with(&batch, Some(&mut on_delete))?;

        // A batch that has caught up with every Raft group has all the deletes from before it began.
        let covers_all_groups = batch.is_whole();
        if covers_all_groups {
            complete_until_ms = complete_until_ms.max(batch.began_ms);
        }
        write_result
    });
    replay.await.context("the export is incomplete")?;

    let from = rfc3339_ms(from_ms);
    let to = rfc3339_ms(complete_until_ms);
    complain(&format!(
        "exported {exported_count} tasks that were deleted between {from} and {to}, where the backup ends"
    ));
    Ok(())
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
    Ok(out.write_all(text(&task, &state)?.as_bytes())?)
}
