//! Generates random scenarios. Active expiry is off and every TTL is either 1 ms or hours, so the seed alone determines
//! when each key expires and when it is removed.

use almandine_storage::Rng;

const SETUP: &str = "start --min-replicas-max-lag 3600
start --replicaof 127.0.0.1 @port
sync
control> DEBUG SET-ACTIVE-EXPIRE 0
b> CLIENT TRACKING ON
rb> CLIENT TRACKING ON
control> CONFIG RESETSTAT
rcontrol> CONFIG RESETSTAT";
const ON_PRIMARY: &[&str] = &["a", "b", "c"];
const CONNECTIONS: &[&str] = &["a", "b", "c", "ra", "rb"];
const KEYS: &[&str] = &["x", "y", "z"];
/// `$` stands for a key.
const COMMANDS: &[&str] = &[
    "GET $",
    "EXISTS $",
    "LLEN $",
    "PFCOUNT $",
    "SET $ 1",
    "SET $ v EX 100000",
    "INCR $",
    "DEL $",
    "RPUSH $ e",
    "LPOP $",
    "PERSIST $",
    "PUBLISH $ m",
    "DBSIZE",
];
const SHEBANGS: &[&str] = &[
    "",
    "#!lua\\n",
    "#!lua flags=no-writes\\n",
    "#!lua flags=allow-oom\\n",
];
/// Parameters, each with a restrictive value and its default.
const LIMITS: &[(&str, u32, u32)] = &[
    ("maxmemory", 1, 0),
    ("min-replicas-to-write", 1, 0),
    ("min-replicas-to-write", 2, 0),
];

/// Returns a scenario of at least `steps` steps.
pub fn generate(seed: u64, steps: usize) -> String {
    let mut generator = Generator {
        rng: Rng::new(seed),
        steps: SETUP.lines().map(str::to_owned).collect(),
    };
    while generator.steps.len() < steps {
        generator.add_action();
    }
    generator.steps.join("\n")
}

struct Generator {
    rng: Rng,
    steps: Vec<String>,
}

impl Generator {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len())]
    }

    fn add(&mut self, steps: &str) {
        self.steps.extend(steps.lines().map(str::to_owned));
    }

    /// Picks a connection, after letting the replica catch up if it goes there.
    fn connection(&mut self) -> &'static str {
        let name = self.pick(CONNECTIONS);
        if !ON_PRIMARY.contains(&name) {
            self.add("sync");
        }
        name
    }

    /// Returns a command, or a script that calls it.
    fn request(&mut self) -> String {
        let key = self.pick(KEYS);
        let command = self.pick(COMMANDS).replace('$', key);
        if self.rng.below(3) > 0 {
            return command;
        }
        let (shebang, call) = (self.pick(SHEBANGS), self.pick(&["call", "pcall"]));
        format!("EVAL \"{shebang}return redis.{call}(unpack(ARGV))\" 0 {command}")
    }

    fn add_action(&mut self) {
        let (client, writer) = (self.connection(), self.pick(ON_PRIMARY));
        let (key, request) = (self.pick(KEYS), self.request());
        match self.rng.below(16) {
            0 | 1 => self.add(&format!("{writer}> SET {key} v PX 1\nelapse")),
            2 => self.add(&format!("{client}> WATCH {key}")),
            3 => self.add(&format!("{client}> WATCH {key}\n{writer}> {request}")),
            4..=6 => {
                self.add_queue(client);
                self.add(&format!("{client}> EXEC"));
            }
            7 => self.add_limited(&format!("{writer}> {request}")),
            8 => {
                // Redis queues nothing once a watched key has changed, so its EXEC would pass the limit.
                self.add(&format!("{writer}> UNWATCH"));
                self.add_queue(writer);
                self.add_limited(&format!("{writer}> EXEC"));
            }
            9 => {
                self.add("control> CLIENT PAUSE 1000000 WRITE");
                self.add(&format!("a& {request}\ncontrol> CLIENT UNPAUSE\na<"));
            }
            10 => {
                self.add("a& BLPOP queue 0");
                self.add(&format!("b> {request}\nc> RPUSH queue e\na<"));
            }
            11 => self.add("sync\nb~\nrb~"),
            12 => self.add(&format!("{client}: errorstat cmdstat_eval cmdstat_incr")),
            13 if self.rng.below(4) == 0 => self.add(&format!("{writer}> FLUSHDB ASYNC")),
            _ => self.add(&format!("{client}> {request}")),
        }
    }

    fn add_queue(&mut self, client: &str) {
        self.add(&format!("{client}> MULTI"));
        for _ in 0..self.rng.below(4) {
            let request = self.request();
            self.add(&format!("{client}> {request}"));
        }
    }

    fn add_limited(&mut self, step: &str) {
        let (name, limit, default) = self.pick(LIMITS);
        self.add(&format!("control> CONFIG SET {name} {limit}"));
        self.add(step);
        self.add(&format!("control> CONFIG SET {name} {default}"));
    }
}
