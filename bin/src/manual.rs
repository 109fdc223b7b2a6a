//! `almandine man` and `almandine completions SHELL`, generated from the clap definition for packaging.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use almandine_platform::fs::restore_umask;
use clap_complete::Shell;

use crate::{cli, fail};

#[derive(Debug, clap::Args)]
pub(crate) struct Completions {
    /// The shell that will read the script
    shell: Shell,
}

impl Completions {
    pub(crate) fn print(&self) -> ExitCode {
        let mut command = match self.shell {
            // The zsh script would offer subcommands only after FILE.
            Shell::Zsh => cli::command_without_file(),
            _ => cli::command(),
        };
        // The generator panics on a write error.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut command, "almandine", &mut script);
        exit_code(io::stdout().write_all(&script), "standard output")
    }
}

pub(crate) fn print_page() -> ExitCode {
    let page = clap_mangen::Man::new(cli::command().disable_help_subcommand(true));
    exit_code(page.render(&mut io::stdout()), "standard output")
}

pub(crate) fn write_pages(dir: &Path) -> ExitCode {
    // The pages are for all users.
    restore_umask();
    let written =
        fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(cli::command(), dir));
    exit_code(written, &dir.to_string_lossy())
}

fn exit_code(written: io::Result<()>, destination: &str) -> ExitCode {
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&format!("Failed to write to {destination}: {error}")),
    }
}
