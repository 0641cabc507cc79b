//! Checks a valid configuration for likely mistakes, and against the machine on which the worker runs.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use rustix::fs::{Access, access};

use crate::command::OWN_PROGRAM;
use crate::config::{WorkerConfig, config_error};
use crate::programs;
use xcron_core::template::has_placeholder;

impl WorkerConfig {
    /// Returns a warning for each thing that the jobs need but this machine lacks: `/proc`, the user, environment
    /// variables, a place for the state, working directories and programs.
    ///
    /// These are only warnings, because the configuration may be meant for another machine. A start or a reload fails
    /// on a missing variable, but not on a missing directory or program: one broken job must not block all others.
    pub fn machine_warnings(&self) -> Vec<String> {
        let checks = [
            check_proc(),
            self.check_user(),
            self.check_variables(),
            self.check_state(),
        ];
        let failures = checks.into_iter().filter_map(Result::err);
        let mut warnings: Vec<String> = failures.map(|cause| format!("{cause:#}")).collect();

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

    /// Fails if the worker could run no job on this machine. Otherwise returns a warning for each job whose shell or
    /// program is missing. Unlike [`Self::machine_warnings`], this starts no process for each job.
    pub fn check_at_start(&self) -> anyhow::Result<Vec<String>> {
        check_proc()?;
        self.check_user()?;
        self.check_variables()?;

        let mut warnings = Vec::new();
        for (name, job) in &self.jobs {
            let program = &job.argv[0];
            if program.starts_with('/') && !Path::new(program).exists() {
                warnings.push(format!("job {name} cannot run, because {program} does not exist"));
            }
        }
        Ok(warnings)
    }

    /// Fails if the worker could neither write nor create its state directory, as in a read-only image.
    fn check_state(&self) -> anyhow::Result<()> {
        let Some(existing) = self.state_directory.ancestors().find(|path| path.exists()) else {
            return Ok(());
        };
        let path = self.state_directory.display();
        access(existing, Access::WRITE_OK).with_context(|| format!("`state` must be writable, but {path} is not"))
    }

    /// Fails if a job contains a placeholder. Only the nodes fill placeholders in, so its command would get the text.
    pub(crate) fn check_placeholders(&self) -> anyhow::Result<()> {
        for (name, job) in &self.jobs {
            let mut texts = job.argv.iter().chain(job.environment.values()).chain(&job.stdin);
            if texts.any(|text| has_placeholder(text)) {
                return Err(config_error(format!(
                    "job {name:?} has a placeholder, which its command would get as text: put it into the task's body, \
                     and declare it in `parameters`; or, if the text is meant, move it into a script"
                )));
            }
        }
        Ok(())
    }

    /// Fails if the worker lacks a variable that it should pass on. This is not a parsing error, because `--check` may
    /// run where the variables are not set, such as in the build of an image.
    pub(crate) fn check_variables(&self) -> anyhow::Result<()> {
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
    pub(crate) fn check_user(&self) -> anyhow::Result<()> {
        let Some(wanted) = &self.user else { return Ok(()) };

        match user_id(wanted)? {
            Some(uid) if uid == rustix::process::geteuid().as_raw() => Ok(()),
            Some(_) => Err(config_error(format!(
                "`user` is {wanted:?}: start the worker as that user"
            ))),
            None => Err(config_error(format!("`user` is {wanted:?}, but there is no such user"))),
        }
    }
}

/// Fails without `/proc`, through which the worker starts each command's guard and finds its processes.
fn check_proc() -> anyhow::Result<()> {
    if cfg!(target_os = "linux") && !Path::new(OWN_PROGRAM).exists() {
        return Err(config_error("the worker needs /proc to be mounted".to_owned()));
    }
    Ok(())
}

/// Looks up a user by name or number. `None` if there is no such user.
fn user_id(user: &str) -> anyhow::Result<Option<u32>> {
    // Ask `id`, because it also knows users from directory services such as LDAP.
    match Command::new("id").args(["-u", "--", user]).output() {
        Ok(output) => return Ok(String::from_utf8_lossy(&output.stdout).trim().parse().ok()),
        // A minimal image has no `id`.
        Err(cause) if cause.kind() == ErrorKind::NotFound => {}
        Err(cause) => return Err(cause).context("cannot run `id` to check `user`"),
    }

    let accounts = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let account = accounts.lines().find(|line| line.split(':').next() == Some(user));
    let number = account.and_then(|line| line.split(':').nth(2)).unwrap_or(user);
    Ok(number.parse().ok())
}
