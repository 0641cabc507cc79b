//! What `set` and `update` have in common for flows, quotas, channels and alert rules.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::complain;
use crate::exit::usage;
use crate::output::print_notes;
use xcron_client::{Request, Response};

/// The notes in the response to any write.
#[derive(Debug, Deserialize)]
pub(crate) struct Notes {
    #[serde(default)]
    pub(crate) notes: Vec<String>,
}

#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct WriteMode {
    /// Only check the change, and show its result and what it would remove
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl WriteMode {
    /// Sends the write, and prints the node's notes on it.
    pub(crate) async fn send<T>(self, write: Request<T>) -> anyhow::Result<Response<Notes>> {
        let write = if self.dry_run {
            write.param("dry_run", true)
        } else {
            write
        };
        let response = write.decode_as::<Notes>().send().await?;

        print_notes(&response.value.notes);
        if self.dry_run {
            complain("dry run: nothing was changed");
        }
        Ok(response)
    }
}

/// Builds the merge patch of a `set` or an `update`. `given` is a definition with only the values of the flags. `resets` are the
/// options to remove, and `path_of` converts an option's name in snake case to its dotted path in the definition.
pub(crate) fn merge_patch(
    given: &impl Serialize,
    resets: &[String],
    path_of: fn(String) -> String,
) -> anyhow::Result<Value> {
    let mut patch = serde_json::to_value(given)?;
    if let Some(fields) = patch.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && !value.as_array().is_some_and(Vec::is_empty));
        if fields.is_empty() && resets.is_empty() {
            return Err(usage("nothing to change: give an option, or --reset one"));
        }
    }

    for option in resets {
        // Indexing adds a missing field as null.
        let path = path_of(option.replace('-', "_"));
        let value = path.split('.').fold(&mut patch, |object, name| &mut object[name]);
        if !value.is_null() {
            return Err(usage(format!("--reset {option} cannot be used with --{option}")));
        }
    }
    Ok(patch)
}
