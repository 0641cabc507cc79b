//! What a shell needs to know of the command line: completions and manual pages. Both come from the declaration in `lib.rs`.

use std::io::Write;
use std::path::PathBuf;

use anyhow::Context;
use clap::Command;
use clap_complete::Shell;

use crate::{print, terminal, unless_closed};

const EXAMPLES: &str = "\
Examples:
  xcron completion bash > /etc/bash_completion.d/xcron
  xcron completion zsh > ~/.zfunc/_xcron
  xcron completion fish > ~/.config/fish/completions/xcron.fish";

/// Arguments of `xcron completion`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Completion {
    shell: Shell,
}

impl Completion {
    pub(super) fn run(&self, mut command: Command) -> anyhow::Result<()> {
        let mut text = Vec::new();
        clap_complete::generate(self.shell, &mut command, "xcron", &mut text);
        let mut out = terminal::exact();
        Ok(unless_closed(out.write_all(&text).and_then(|()| out.flush()))?)
    }
}

/// Arguments of `xcron man`.
#[derive(Debug, clap::Args)]
pub(super) struct Man {
    /// Output directory for the man pages, such as /usr/local/share/man/man1
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Man {
    pub(super) fn run(&self, command: Command) -> anyhow::Result<()> {
        let name = self.directory.display();
        std::fs::create_dir_all(&self.directory).with_context(|| format!("cannot create {name}"))?;
        clap_mangen::generate_to(command, &self.directory).with_context(|| format!("cannot write to {name}"))?;
        Ok(print(&format!(
            "wrote the man pages to {name}; try: man {name}/xcron.1\n"
        ))?)
    }
}
