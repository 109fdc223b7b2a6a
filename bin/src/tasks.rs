//! Parses and runs the subcommands of `almandine_admin`.

use std::ffi::OsStr;
use std::process::ExitCode;

use almandine_admin::Task;
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "almandine")]
struct CommandLine {
    #[command(subcommand)]
    task: Task,
}

pub(crate) fn exists(name: &OsStr) -> bool {
    name.to_str().is_some_and(Task::has_subcommand)
}

pub(crate) fn run() -> ExitCode {
    CommandLine::parse().task.run()
}
