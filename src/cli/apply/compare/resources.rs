//! Compares a calendar, flow, channel or alert rule in the files with its stored version.

use crate::apply::compare::{Comparer, Comparison, ComparisonError, Verdict, channels_of};
use crate::apply::runs::{self, Runs};
use crate::resource::{self, NO_LIMITS, found};
use xcron_core::directory::resource::ResourceKind;
use xcron_core::form::side_effects::NEW_CHANNEL_SECRET;
use xcron_core::task::HIDDEN;
use xcron_types::json::RawJson;
use xcron_types::json::diff::changes;
use xcron_types::v1::FieldChange;

/// Writing this as a resource's owner removes the owner.
const NO_OWNER: &str = "";

/// What writing a resource would do.
struct WritePreview {
    /// The definition as the API would return it afterwards, with defaults filled in and secrets masked.
    definition: RawJson,
    runs: Runs,
    notes: Vec<String>,
}

impl WritePreview {
    fn into_comparison(self, verdict: Verdict) -> Comparison {
        Comparison {
            verdict,
            runs: self.runs,
            notes: self.notes,
            ..Comparison::default()
        }
    }

    /// The fields in which the write would change the `stored` definition.
    fn changes_from(&self, stored: &RawJson) -> serde_json::Result<Vec<FieldChange>> {
        let mut changed_fields = changes(stored, &self.definition)?;
        // The API masks a channel's URL and secrets, so only the node can tell that one of them has changed.
        let has_new_secret = self.notes.iter().any(|note| note == NEW_CHANNEL_SECRET);
        if has_new_secret {
            changed_fields.push(text_change("url or secret", Some(HIDDEN), Some(HIDDEN)));
        }
        Ok(changed_fields)
    }
}

impl Comparer<'_> {
    /// Compares a calendar, flow, channel or alert rule with its stored version.
    pub(super) async fn compare_resource(
        &self,
        kind: &ResourceKind,
        name: &str,
        definition: &str,
    ) -> Result<Comparison, ComparisonError> {
        let mut preview = self.preview_write(kind, name, definition).await?;
        // An alert rule must send only to channels that exist. Other kinds name no channels, and so always pass.
        self.check_channels(&preview.definition).await?;
        // Fetch the affected tasks' time zones, so that their runs are shown in local time.
        preview.runs.add_zones(self.client).await?;

        let response = found(resource::get(self.client, kind.word, name).await)?;
        let stored = response.map(|json| resource::split(kind, json.as_str())).transpose()?;
        if kind.word == "alert" {
            let stored_definition = stored.as_ref().map(|(_, definition)| definition);
            self.check_alert_rule(&preview.definition, stored_definition).await?;
        }
        let Some((metadata, stored_definition)) = stored else {
            return Ok(self.plan_create(preview));
        };

        // For an unknown flow, the API returns the definition `NO_LIMITS` instead of 404. Only a flow can have that
        // definition, so `kind` needs no check.
        let is_unknown_flow = stored_definition.as_str() == NO_LIMITS;
        let mut comparison = if is_unknown_flow {
            self.plan_unknown_flow(preview, &stored_definition)
        } else {
            self.plan_update(preview, &stored_definition, metadata.owner.as_deref())?
        };
        // The cluster may have normalised the name, and `--prune-all` must recognise the resource by that spelling.
        comparison.stored_name = Some(metadata.name);
        Ok(comparison)
    }

    /// Validates a resource's definition, and finds out what writing it would do. Stores nothing.
    async fn preview_write(
        &self,
        kind: &ResourceKind,
        name: &str,
        definition: &str,
    ) -> Result<WritePreview, ComparisonError> {
        // Only a node knows which runs a calendar affects, and whether a channel's secrets have changed.
        if ["calendar", "channel"].contains(&kind.word) {
            return self.preview_write_on_node(kind, name, definition).await;
        }

        // Validate the other kinds locally, because a dry run requires write permission.
        Ok(WritePreview {
            definition: (kind.normalize)(definition)?,
            runs: Runs::default(),
            notes: Vec::new(),
        })
    }

    /// Previews the write of a resource by a dry run.
    async fn preview_write_on_node(
        &self,
        kind: &ResourceKind,
        name: &str,
        definition: &str,
    ) -> Result<WritePreview, ComparisonError> {
        // `kind.word` is the kind's name, here `calendar` or `channel`.
        let dry_run = resource::put(self.client, kind.word, name, definition).param("dry_run", true);
        let response = dry_run.await?;

        // The response is one JSON object, with the node's report next to the fields of the definition.
        let (report, normalized_definition) = resource::split(kind, response.as_str())?;
        Ok(WritePreview {
            definition: normalized_definition,
            // Only a calendar's report has an `effect`: how the runs of the tasks that use it would change.
            runs: report.effect.map_or_default(runs::of_calendar),
            notes: report.warning.into_iter().chain(report.notes).collect(),
        })
    }

    /// Fails if an alert rule sends to a channel that neither the files nor the cluster have.
    async fn check_channels(&self, definition: &RawJson) -> Result<(), ComparisonError> {
        for channel in channels_of(definition) {
            if !self.files_define("channel", &channel) && found(self.client.get_channel(&channel).await)?.is_none() {
                let reason = format!("`channels`: no channel is named {channel:?}");
                return Err(ComparisonError::Invalid {
                    field: Some("channels".to_owned()),
                    reason,
                });
            }
        }
        Ok(())
    }

    /// The result for a resource that the cluster does not have. It is created with `--owner` as its owner.
    fn plan_create(&self, preview: WritePreview) -> Comparison {
        let mut comparison = preview.into_comparison(Verdict::Create);
        comparison.owner = self.options.owner.map(str::to_owned);
        comparison
    }

    /// The result for a flow whose stored definition is `no_limits`. It is created, unless the file sets no limits
    /// either.
    fn plan_unknown_flow(&self, preview: WritePreview, no_limits: &RawJson) -> Comparison {
        if preview.definition == *no_limits {
            preview.into_comparison(Verdict::Unchanged)
        } else {
            self.plan_create(preview)
        }
    }

    /// The result for a resource that exists: which fields change, and whether `--owner` becomes its owner.
    fn plan_update(
        &self,
        mut preview: WritePreview,
        stored_definition: &RawJson,
        stored_owner: Option<&str>,
    ) -> serde_json::Result<Comparison> {
        let mut changed_fields = preview.changes_from(stored_definition)?;
        let has_definition_changed = !changed_fields.is_empty();

        // `None` leaves the stored owner as it is, whereas `Some(NO_OWNER)` removes it.
        let mut owner_to_write = None;
        if self.should_replace_owner(stored_owner, has_definition_changed) {
            changed_fields.push(text_change("owner", stored_owner, self.options.owner));
            owner_to_write = Some(self.options.owner.unwrap_or(NO_OWNER).to_owned());
        } else {
            preview.notes.extend(self.other_owner_note(stored_owner));
        }

        let mut comparison = preview.into_comparison(Verdict::of_changes(changed_fields));
        comparison.owner = owner_to_write;
        Ok(comparison)
    }

    /// Whether `--owner` replaces `stored_owner` as the owner of an existing resource.
    ///
    /// `is_written_anyway` is true if the apply writes the resource in any case, because its definition has changed.
    fn should_replace_owner(&self, stored_owner: Option<&str>, is_written_anyway: bool) -> bool {
        if stored_owner == self.options.owner {
            return false;
        }
        if self.options.takes_over {
            return true;
        }

        match stored_owner {
            // The files of several owners may define the same resource, so it stays with its current owner.
            Some(_) => false,
            // Claim it if that needs no extra write, or so that `--prune-all` can delete it later.
            None => is_written_anyway || self.options.prunes_all,
        }
    }

    /// Returns a note if a resource belongs to another owner than `--owner`.
    fn other_owner_note(&self, stored_owner: Option<&str>) -> Option<String> {
        let owner = stored_owner?;
        if self.options.owner == Some(owner) {
            return None;
        }
        Some(format!(
            "it belongs to the owner {owner:?}, whose files can change or prune it"
        ))
    }
}

fn text_change(field: &str, from: Option<&str>, to: Option<&str>) -> FieldChange {
    let as_json = |text: &str| RawJson::of(&text).ok();
    FieldChange::new(field.to_owned(), from.and_then(as_json), to.and_then(as_json))
}
