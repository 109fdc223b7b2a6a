//! Runs a subcommand in tmux.

use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};

use almandine_tests::process::{Directory, Tool, build, wait_until};
use almandine_tests::sys;

use crate::fixture::TIMEOUT;

/// Runs its arguments, and then reports whether the terminal's settings are as before.
const SCRIPT: &str = r#"before=$(stty -g)
sh -c 'echo $$ > "$0"; HOME=${0%/*} exec "$@"' "$0" "$@"
echo "exit $?"
[ "$before" = "$(stty -g)" ] && echo restored
read line"#;

/// A private tmux server that runs a subcommand.
pub(crate) struct Terminal {
    tmux: Tool,
    pub(crate) dir: Directory,
}

impl Terminal {
    pub(crate) fn open(subcommand: &str, port: u16) -> Terminal {
        // A server that is still exiting would accept the next session.
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let name = format!("almandine-test-{}-{port}-{number}", std::process::id());
        let tmux = Tool::named("tmux").args(["-u", "-f", "/dev/null", "-L", &name]);
        let dir = Directory::new();
        tmux.clone()
            .args("new-session -d -x 150 -y 40 sh -c".split(' '))
            .args([SCRIPT])
            .args([dir.path("pid").as_path(), build::almandine()])
            .args(format!("{subcommand} --connect-timeout 20 -n {port}").split(' '))
            .run(b"")
            .success();
        Terminal { tmux, dir }
    }

    pub(crate) fn run(&self, line: &str) -> String {
        self.tmux.clone().args(line.split(' ')).run(b"").success()
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, texts: &[&str]) {
        self.repeat_until(texts, || {});
    }

    #[track_caller]
    pub(crate) fn repeat_until(&self, texts: &[&str], mut action: impl FnMut()) {
        let mut screen = String::new();
        let is_shown = wait_until(TIMEOUT, || {
            action();
            screen = self.run("capture-pane -p");
            texts.iter().all(|text| screen.contains(text))
        });
        assert!(is_shown, "expected {texts:?} in\n{screen}");
    }

    #[track_caller]
    pub(crate) fn assert_restored(&self) {
        self.wait_for(&["exit 0", "restored"]);
        assert_eq!(
            self.run("display -p #{alternate_on},#{cursor_flag}"),
            "0,1\n"
        );
    }

    pub(crate) fn signal(&self, signal: i32) {
        let pid = fs::read_to_string(self.dir.path("pid")).expect("the script wrote it");
        sys::signal(pid.trim().parse().expect("a process ID"), signal).expect("top is running");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.tmux.clone().args(["kill-server"]).run(b"");
    }
}
