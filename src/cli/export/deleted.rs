//! `xcron export --backup`: replays a continuous backup, and writes each task as it was just before its delete.
//!
//! Restoring the backup to one point in time would not be enough to undo the deletes: it would miss any task that was
//! created, and any edit that was made, between that point and the task's delete.

use std::io::Write;
use std::path::Path;

use anyhow::{Context, ensure};
use tempfile::TempDir;

use crate::backup::{Point, store_config};
use crate::exit::{CliError, Exit, explain};
use crate::{complain, process};
use xcron_core::export::text;
use xcron_core::task::TaskView;
use xcron_runtime::secret::read_key_file;
use xcron_server::node::{Replaying, Restoring};
use xcron_storage::header_keys::HeaderKeys;
use xcron_types::instant::rfc3339_ms;

/// Writes the tasks that were deleted after `point`, of one namespace or of all.
pub(super) async fn write(
    location: &str,
    point: &Point,
    header_key_file: Option<&Path>,
    namespace: Option<&str>,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    process::make_files_private();
    let read_keys = |path: &Path| anyhow::Ok(HeaderKeys::parse(&read_key_file(path)?.0)?);
    let keys = header_key_file
        .map(read_keys)
        .transpose()
        .context("--header-key-file")?
        .unwrap_or_default();
    let (scratch, config) = (TempDir::with_prefix(Restoring::SCRATCH_PREFIX)?, store_config()?);
    let mut source = point
        .open(location, scratch.path(), &config)
        .await
        .map_err(|error| with_own_flag(&error))?;
    let mut replaying = Replaying::begin(scratch.path(), &config)?;
    source.read(async |part| Ok(replaying.add(part)?)).await?;
    let from_ms = source.at_ms()?;
    let (mut to_ms, mut count) = (from_ms, 0_u64);
    let replayed = source.read_later(async |read| {
        let mut written = Ok(());
        let mut on_delete = |view: TaskView| {
            if written.is_ok() && namespace.is_none_or(|namespace| namespace == view.task.id.namespace()) {
                count += 1;
                written = write_task(view, &keys, out);
            }
        };
        replaying.replay_with(&read, Some(&mut on_delete))?;
        if read.is_whole() {
            to_ms = to_ms.max(read.began_ms);
        }
        written
    });
    replayed.await.context("the export is incomplete")?;
    let (from, to) = (rfc3339_ms(from_ms), rfc3339_ms(to_ms));
    complain(&format!(
        "exported {count} tasks that were deleted between {from} and {to}, where the backup ends"
    ));
    Ok(())
}

/// Rewords a restore error for `xcron export`, where the flag `--until` is called `--deleted-since`.
fn with_own_flag(error: &anyhow::Error) -> CliError {
    let text = explain(error).0.replace("--until", "--deleted-since");
    let text = text.replace(
        "cannot be restored to that time: its earliest point is",
        "does not go back that far. To read all its deletes, pass",
    );
    CliError::new(Exit::of_error(error), text.trim_start_matches("xcron: "))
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
