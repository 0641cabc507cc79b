//! Decides which jobs of a worker's file get `strict`, so that they fail if any command of their line fails. No I/O.

use std::collections::BTreeMap;

use xcron_worker::Strictness;

use crate::exit::usage;
use crate::import::found::ParsedJobs;
use crate::import::worker::StoredJob;

const KEPT: &str = "as before, only its last exit code counts; to count every command's, pass --strict with its number";

/// The user's answers for the lines that the import cannot judge.
pub(in crate::import) struct Answers<'a> {
    pub(in crate::import) strict: &'a [usize],
    pub(in crate::import) no_strict: &'a [usize],
}

impl Answers<'_> {
    /// Sets `strict` in the commands of `crontab`. A line that the worker's file already has, as one of the `stored`
    /// jobs, keeps its meaning. Fails with a question for the lines that may be misjudged.
    pub(in crate::import) fn apply(
        &self,
        crontab: &mut ParsedJobs,
        stored: &BTreeMap<String, StoredJob>,
    ) -> anyhow::Result<()> {
        let mut answers = self.by_position()?;
        let mut questions = Vec::new();

        for job in &crontab.jobs {
            let Some(command) = crontab.commands.get_mut(&job.id) else {
                continue;
            };
            let place = &job.file_position;
            let strictness = Strictness::of(&command.shell, &command.environment["SHELL"]);
            let unchanged = stored.get(&job.id).filter(|old| old.shell == command.shell);
            let answer = answers.remove(place).or(unchanged.and_then(|old| old.strict));

            match (strictness, answer) {
                (Strictness::Impossible(reason), Some(true)) => {
                    questions.push(format!(
                        "  {place} cannot be strict, so pass --no-strict or use a script: {reason}"
                    ));
                }
                (_, Some(_)) => command.strict = answer,
                (Strictness::Needless, None) => {}
                _ if unchanged.is_some() => crontab.notes.push((place.clone(), KEPT.to_owned())),
                (Strictness::Needed, None) => command.strict = Some(true),
                (Strictness::Doubtful(reason), None) => questions.push(format!("  {place}: {reason}")),
                (Strictness::Impossible(reason), None) => {
                    questions.push(format!("  {place} cannot be strict: {reason}"));
                }
            }
        }

        if let Some(place) = answers.keys().next() {
            return Err(usage(format!(
                "--strict or --no-strict names {place}, which has no job"
            )));
        }
        if questions.is_empty() {
            return Ok(());
        }
        Err(usage(format!(
            "it is unclear when these lines have failed; nothing was changed:\n{}\n\
             Pass --strict LINES where every command must succeed, and --no-strict LINES where only the last exit code counts.\n\
             Or move a line into a script that exits with the code of its work.",
            questions.join("\n")
        )))
    }

    fn by_position(&self) -> anyhow::Result<BTreeMap<String, bool>> {
        if let Some(number) = self.strict.iter().find(|number| self.no_strict.contains(number)) {
            return Err(usage(format!("both --strict and --no-strict name line {number}")));
        }

        let numbers = self.strict.iter().chain(self.no_strict);
        Ok(numbers
            .map(|number| (format!("line {number}"), self.strict.contains(number)))
            .collect())
    }
}
