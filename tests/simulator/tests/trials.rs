//! Runs the simulator. A failure prints the arguments that repeat it.

use std::process::Command;

/// Returns whether all trials have passed, and the output.
fn simulate(line: &str) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_almandine-simulator"))
        .args(line.split(' '))
        .output()
        .expect("the simulator starts");
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}
