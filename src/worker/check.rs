//! Checks a valid configuration for likely mistakes, and against the machine on which the worker runs.

use std::process::Command;

use anyhow::Context;

use crate::config::{WorkerConfig, config_error};
use crate::programs;
use xcron_core::template::has_placeholder;

impl WorkerConfig {
    /// Returns a warning for each thing that the jobs need but this machine lacks: environment variables, working
    /// directories and programs.
    ///
    /// These are only warnings, because the configuration may be meant for another machine. A start or a reload fails
    /// on a missing variable, but not on a missing directory or program: one broken job must not block all others.
    pub fn machine_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Err(cause) = self.check_variables() {
            warnings.push(cause.to_string());
        }

        for (name, job) in &self.jobs {
            if !job.directory.is_dir() {
                let directory = job.directory.display();
                warnings.push(format!("the directory of job {name} does not exist: {directory}"));
                // Programs are looked up from the job's directory, so they cannot be checked without it.
                continue;
            }

            for problem in programs::problems(job) {
                warnings.push(format!("job {name}: {problem}"));
            }
        }
        warnings
    }

    /// Returns a note for each job that contains a placeholder. Only the nodes fill placeholders in, not the worker.
    pub fn placeholder_notes(&self) -> Vec<String> {
        const ADVICE: &str = "put it into the task's body, and declare it in `parameters`";

        let mut notes = Vec::new();
        for (name, job) in &self.jobs {
            let mut texts = job.argv.iter().chain(job.environment.values()).chain(&job.stdin);
            if texts.any(|text| has_placeholder(text)) {
                notes.push(format!(
                    "job {name:?} has a placeholder, which its command gets as text: {ADVICE}"
                ));
            }
        }
        notes
    }

    /// Fails if the worker lacks a variable that it should pass on. This is not a parsing error, because `--check` may
    /// run where the variables are not set, such as in the build of an image.
    pub fn check_variables(&self) -> anyhow::Result<()> {
        if self.unset_variables.is_empty() {
            return Ok(());
        }

        let names: Vec<_> = self.unset_variables.iter().map(String::as_str).collect();
        Err(config_error(format!(
            "`pass_environment` has variables that are not set, or not UTF-8: {}; set them, or remove them from the list",
            names.join(", ")
        )))
    }

    /// Fails if the setting `user` names another user than the worker runs as. Commands that were written for one user
    /// must not run with the rights of another.
    pub fn check_user(&self) -> anyhow::Result<()> {
        let Some(wanted) = &self.user else { return Ok(()) };

        // Ask `id`, because it also knows users from directory services such as LDAP.
        let output = Command::new("id")
            .args(["-u", "--", wanted])
            .output()
            .context("cannot run `id` to check `user`")?;

        match String::from_utf8_lossy(&output.stdout).trim().parse::<u32>() {
            Ok(uid) if uid == rustix::process::geteuid().as_raw() => Ok(()),
            Ok(_) => Err(config_error(format!(
                "`user` is {wanted:?}: start the worker as that user"
            ))),
            Err(_) => Err(config_error(format!("`user` is {wanted:?}, but there is no such user"))),
        }
    }
}
