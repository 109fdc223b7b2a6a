//! Runs the simulator. A failure prints the arguments that repeat it.

use std::process::Command;

pub(crate) fn command(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_almandine-simulator"));
    command.args(line.split(' '));
    command
}

/// Returns whether all trials have passed, and the output.
pub(crate) fn simulate(line: &str) -> (bool, String) {
    let output = command(line).output().expect("the simulator starts");
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

#[track_caller]
pub(crate) fn pass(line: &str) {
    let (has_passed, output) = simulate(&format!("{line} --seed {}", almandine_tests::seed()));
    assert!(has_passed, "{output}");
}

macro_rules! simulations {
    ($(fn $name:ident() $body:block)*) => {$(
        #[test]
        #[cfg_attr(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")), ignore = "needs x86-64 Linux with glibc")]
        fn $name() $body
    )*};
}

pub(crate) use simulations;
