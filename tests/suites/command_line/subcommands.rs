//! Tests of the subcommand tree: help, typos and ambiguous names.

use almandine_tests::process::Directory;

use crate::command_line::process::{almandine, almandine_in};

#[test]
fn help_manual_and_completions_list_every_subcommand() {
    let help = almandine(&["help"]).out;
    assert_eq!(help, almandine(&["-h"]).out);
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let names: Vec<&str> = section
        .map_while(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !["", "help"].contains(name))
        .collect();
    for name in ["status", "check", "dev", "drill", "man", "completions"] {
        assert!(names.contains(&name), "{help}");
    }
    let dir = Directory::new();
    assert_eq!(almandine_in(&dir, &["man", "--dir", "."]).code, 0);
    for (args, pattern) in [
        (&["--help"][..], "\n  NAME "),
        (&["man"], "almandine\\-NAME(1)"),
        (&["completions", "bash"], "almandine,NAME)"),
        (&["completions", "zsh"], "'NAME:"),
        (&["completions", "fish"], "-a \"NAME\""),
    ] {
        let text = almandine(args).out;
        for name in &names {
            assert!(
                text.contains(&pattern.replace("NAME", name)),
                "{args:?}: {name}"
            );
        }
    }
    for name in names {
        let run = almandine(&[name, "--help"]);
        assert_eq!(run.code, 0, "{}", run.err);
        assert!(
            run.out.contains(&format!("Usage: almandine {name}")),
            "{}",
            run.out
        );
        assert!(name == "service" || run.out.contains("Examples:"), "{name}");
        assert!(dir.path(&format!("almandine-{name}.1")).exists(), "{name}");
    }
    let nested = almandine(&["standby", "promote", "--help"]).out;
    assert!(
        nested.contains("Examples:\n  almandine standby promote"),
        "{nested}"
    );
    assert!(almandine(&["help", "check"]).out.contains("--data"));
}

#[test]
fn mistyped_subcommand_gets_a_suggestion() {
    for (args, suggestion) in [
        (&["stauts"][..], "'status'"),
        (&["chek", "a.conf"], "'check'"),
    ] {
        let run = almandine(args);
        assert!(run.code == 2 && run.err.contains(suggestion), "{}", run.err);
    }
    let run = almandine(&["status.conf"]);
    assert!(
        run.code == 1 && run.err.contains("can't open config file"),
        "{}",
        run.err
    );
}

#[test]
fn usage_error_of_status_does_not_mean_unavailable() {
    let run = almandine(&["status", "--xyzzy"]);
    assert!(run.code == 3 && run.err.contains("--xyzzy"), "{}", run.err);
}

#[test]
fn config_file_may_be_named_like_a_subcommand() {
    let dir = Directory::new();
    dir.write("check", "port 0\n");
    let run = almandine_in(&dir, &["check"]);
    assert!(
        run.err.contains("Reading the configuration file ./check"),
        "{}",
        run.err
    );
    assert!(run.err.contains("nothing to listen on"), "{}", run.err);
    dir.write("check", "hz 20\n");
    let run = almandine_in(&dir, &["check", "check", "check"]);
    assert_eq!(run.out.matches("ok ").count(), 2, "{}", run.err);
    for text in ["", "saved output\n"] {
        dir.write("check", text);
        assert!(almandine_in(&dir, &["check"]).err.contains("<PATH>"));
    }
}
