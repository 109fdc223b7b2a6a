//! The command line of the tools.

mod clients;
mod cluster_kills;
mod corpus;
mod crash_images;
mod differential;
mod failovers;
mod history;
mod interrupt_resyncs;
mod kills;
mod maintenance;
mod pods;
mod pressure;
mod replacements;
mod scaling;
mod scrapes;
mod soak;
mod tier;
mod transcripts;
mod verification;

use std::process::ExitCode;

/// An error message for the user.
type Failure = String;

const HELP: &str = "\
Test tools: cargo run -p almandine-tests -- TOOL ... (help: this text)
Benchmarks: cargo bench -p almandine-tests -- help

transcripts FILE-OR-DIR... [--server PATH] [--resp 2|3] [--update] [--confirm]
    Runs transcripts against the server at PATH (default: Almandine), in RESP2 and RESP3 unless --resp selects one.
    --update records that server's replies in the files. --confirm marks the sections that it matches.
";

/// Runs the tool that `args` name.
pub(crate) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    match args.split_first() {
        Some((tool, args)) if tool == "transcripts" => transcripts::run(args),
        Some((tool, args)) if tool == "differential" => differential::run(args),
        Some((tool, args)) if tool == "corpus" => corpus::run(args),
        Some((tool, args)) if tool == "kills" => kills::run(args),
        Some((tool, args)) if tool == "interrupt-resyncs" => interrupt_resyncs::run(args),
        Some((tool, args)) if tool == "maintenance" => maintenance::run(args),
        Some((tool, args)) if tool == "replacements" => replacements::run(args),
        Some((tool, args)) if tool == "reshape" => scaling::run_reshape(args),
        Some((tool, args)) if tool == "migration-faults" => scaling::run_faults(args),
        Some((tool, args)) if tool == "migration-speed" => scaling::run_speed(args),
        Some((tool, args)) if tool == "large-value" => scaling::run_large_value(args),
        Some((tool, args)) if tool == "formation" => scaling::run_formation(args),
        Some((tool, args)) if tool == "upgrade" => scaling::run_upgrade(args),
        Some((tool, args)) if tool == "verify-churn" => verification::run_churn(args),
        Some((tool, args)) if tool == "verify-scale" => verification::run_scale(args),
        Some((tool, args)) if tool == "tier" => tier::run(args),
        Some((tool, args)) if tool == "pods" => pods::run(args),
        Some((tool, args)) if tool == "pressure" => pressure::run(args),
        Some((tool, args)) if tool == "cluster-kills" => cluster_kills::run(args),
        Some((tool, args)) if tool == "failovers" => failovers::run(args),
        Some((tool, args)) if tool == "history" => history::run(args),
        Some((tool, args)) if tool == "losses" => failovers::run_losses(args),
        Some((tool, args)) if tool == "scrapes" => scrapes::run(args),
        Some((tool, args)) if tool == "clients" => clients::run(args),
        Some((tool, args)) if tool == "soak" => soak::run(args),
        Some((tool, args)) if tool == "crash-images" => crash_images::run(args),
        Some((tool, args)) if tool == "meta-store-kills" => crash_images::run_kills(args),
        Some((tool, args)) if tool == "meta-store-writer" => crash_images::run_writer(args),
        Some((tool, _)) if tool == "help" => {
            eprint!("{}", help());
            Ok(ExitCode::SUCCESS)
        }
        _ => Err(help()),
    }
}

fn help() -> String {
    [
        HELP,
        differential::HELP,
        corpus::HELP,
        kills::HELP,
        interrupt_resyncs::HELP,
        maintenance::HELP,
        replacements::HELP,
        scaling::HELP,
        verification::HELP,
        tier::HELP,
        pods::HELP,
        pressure::HELP,
        cluster_kills::HELP,
        failovers::HELP,
        history::HELP,
        clients::HELP,
        scrapes::HELP,
        soak::HELP,
        crash_images::HELP,
    ]
    .concat()
}
