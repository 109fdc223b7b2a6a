use super::*;
use crate::testing::lookup_command;

fn from_text(text: &str) -> Result<Layers, String> {
    let mut layers = Layers::new(lookup_command);
    let directives = conf::directives(text.as_bytes()).map_err(|error| error.to_string())?;
    layers
        .directives(directives)
        .map_err(|error| error.to_string())?;
    Ok(layers)
}

fn get(layers: &Layers, name: &str) -> String {
    String::from_utf8(layers.params.get(name).unwrap()).unwrap()
}

#[test]
fn later_layers_win() {
    let mut layers = from_text("hz 20\ntimeout 5\nmaxmemory 1gb").unwrap();
    let variables = [
        ("ALMANDINE_HZ", "30"),
        ("ALMANDINE_TIMEOUT", "6"),
        ("HZ", "40"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    layers.environment(variables.into_iter()).unwrap();
    layers.begin_flags();
    layers.flag("hz", &[b"50"]).unwrap();
    assert_eq!(get(&layers, "hz"), "50");
    assert_eq!(get(&layers, "timeout"), "6");
    assert_eq!(get(&layers, "maxmemory"), "1073741824");
}

#[test]
fn save_accumulates_only_within_a_layer() {
    let mut layers = from_text("save 60 1\nsave 300 10 5 5").unwrap();
    assert_eq!(get(&layers, "save"), "60 1 300 10 5 5");
    layers.begin_flags();
    layers.flag("save", &[b"7 8"]).unwrap();
    assert_eq!(get(&layers, "save"), "7 8");
    assert_eq!(get(&from_text("save 60 1\nsave ''").unwrap(), "save"), "");
    assert_eq!(
        get(&from_text("save ''\nsave 60 1").unwrap(), "save"),
        "60 1"
    );
    assert!(
        from_text("save 60")
            .unwrap_err()
            .ends_with("Invalid save parameters")
    );
}

#[test]
fn a_lone_value_of_several_words_is_unquoted_again() {
    for (name, value, expected) in [
        ("save", "''", ""),
        ("save", r#""""#, ""),
        ("save", "'60 1'", "60 1"),
        ("save", "60  '1'", "60 1"),
        ("bind", "'127.0.0.1' '-::1'", "127.0.0.1 -::1"),
        ("requirepass", "''", "''"),
    ] {
        let mut layers = from_text("save 5 5").unwrap();
        layers.begin_flags();
        layers.flag(name, &[value.as_bytes()]).unwrap();
        assert_eq!(get(&layers, name), expected, "{value}");
    }
    assert!(from_text("").unwrap().flag("save", &[b"'"]).is_err());
}

#[test]
fn buffer_limits_of_several_lines_are_merged() {
    let text = "client-output-buffer-limit normal 1 2 3\nclient-output-buffer-limit replica 4 5 6";
    let limits = get(&from_text(text).unwrap(), "client-output-buffer-limit");
    assert_eq!(
        limits,
        "normal 1 2 3 slave 4 5 6 pubsub 33554432 8388608 60"
    );
}

#[test]
fn accepts_aliases_and_warns_about_obsolete_names() {
    let layers = from_text("hash-max-ziplist-entries 9\nlist-max-ziplist-value 1").unwrap();
    assert_eq!(get(&layers, "hash-max-listpack-entries"), "9");
    assert_eq!(
        layers.warnings,
        ["'list-max-ziplist-value' has no effect: see list-max-listpack-size"]
    );
}

#[test]
fn loadmodule_sets_the_default_dialect() {
    let layers = from_text("loadmodule /a/redisearch.so NOGC DEFAULT_DIALECT 2").unwrap();
    assert_eq!(get(&layers, "search-default-dialect"), "2");
    assert!(from_text("loadmodule /a/redisearch.so DEFAULT_DIALECT 9").is_err());
}

#[test]
fn handles_non_parameter_directives() {
    let text = "io-threads-do-reads yes\nloadmodule /usr/lib/redisgears.so\nsearch-workers 4\n\
                    requirepass secret\nrole r +get\nuser default on >secret ~* &* +@all\n\
                    rename-command FLUSHALL ''\nrename-command config hidden";
    let layers = from_text(text).unwrap();
    assert_eq!(layers.warnings.len(), 3);
    assert!(layers.warnings[1].ends_with("so the commands of redisgears.so are unavailable"));
    assert_eq!(get(&layers, "requirepass"), "secret");
    assert_eq!(layers.renames().name_of("flushall"), Some(&b""[..]));
    assert_eq!(layers.renames().name_of("config"), Some(&b"hidden"[..]));
}

#[test]
fn collects_users_and_overrides_default_password() {
    let mut layers =
        from_text("user default on >secret ~* +@all\nrequirepass x\nuser bob off\nrole bob ~a")
            .unwrap();
    let locations = layers
        .accounts()
        .iter()
        .map(|account| account.location.clone());
    let lines: Vec<usize> = locations.map(|location| location.unwrap().line).collect();
    assert_eq!(lines, [1, 3, 4]);
    assert_eq!(layers.accounts()[0].words.len(), 5);
    layers.begin_flags();
    layers.flag("user", &[b"bob", b"on"]).unwrap();
    assert_eq!(
        layers.flag("user", &[]),
        Err(ParamError::UNKNOWN.to_string())
    );
    layers.flag("requirepass", &[b"later"]).unwrap();
    let words = |account: &Account| {
        let words = account.words.iter();
        words
            .map(|word| String::from_utf8_lossy(word).into_owned())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let accounts: Vec<String> = layers.accounts().iter().map(words).collect();
    let hash = crate::params::PasswordHash::of(b"later");
    assert_eq!(
        accounts,
        [
            format!("default on >secret ~* +@all resetpass #{hash}"),
            "bob ~a".to_owned(),
            "bob on".to_owned()
        ]
    );
}

#[test]
fn invalid_line_reports_reason() {
    for (text, reason) in [
        ("maxmemry 1gb", "did you mean 'maxmemory'?"),
        (
            "xyzzy 1",
            "Bad directive or wrong number of arguments; remove this setting (--help-all lists all parameters)",
        ),
        (
            "sentinel monitor a 127.0.0.1 6379 2",
            "not in sentinel mode; remove this setting: a replication group needs no separate Sentinel, use --replication-group NAME --sentinel-port 26379 on the data nodes",
        ),
        ("rdma-port x", "argument couldn't be parsed into an integer"),
        ("port", "wrong number of arguments"),
        ("port 1 2", "wrong number of arguments"),
        (
            "port 70000",
            "argument must be between 0 and 65535 inclusive",
        ),
        ("rename-command get", "wrong number of arguments"),
        ("rename-command gte x", "No such command in rename-command"),
        (
            "port\u{a0}1",
            "contains the non-ASCII character U+00A0, so retype the line",
        ),
        ("user", "Bad directive or wrong number of arguments"),
        (
            "loadmodule /a/auth.so",
            "remove the line if you do not need auth.so",
        ),
        ("preload-file a.rdb", "in dir instead); remove this setting"),
    ] {
        let error = from_text(&format!("\n{text}")).unwrap_err();
        assert!(error.ends_with(reason), "{error}");
        assert!(error.contains("at line 2\n"), "{error}");
    }
}

#[test]
fn rejects_invalid_env_vars_but_ignores_service_links() {
    let env = |name: &str, value: &str| {
        let mut layers = Layers::new(lookup_command);
        let variables = [(name.to_owned(), value.to_owned())].into_iter();
        layers
            .environment(variables)
            .map(|()| layers)
            .map_err(|error| error.to_string())
    };
    let warning = &env("ALMANDINE_MAXMEMRY", "1").unwrap().warnings[0];
    assert!(warning.contains("ALMANDINE_MAXMEMRY") && warning.contains("'maxmemory'"));
    let error = env("ALMANDINE_PORT", "x").unwrap_err();
    assert!(error.ends_with("argument couldn't be parsed into an integer"));
    for (name, value) in [
        ("ALMANDINE_PORT", "tcp://10.0.0.1:6379"),
        ("ALMANDINE_SERVICE_HOST", "10.0.0.1"),
        ("ALMANDINE_PORT_6379_TCP_ADDR", "10.0.0.1"),
    ] {
        let layers = env(name, value).unwrap();
        assert_eq!((layers.params.port, layers.warnings.len()), (6379, 1));
    }
    assert_eq!(
        env("ALMANDINE_BIND", "127.0.0.1 -::1")
            .unwrap()
            .params
            .bind
            .len(),
        2
    );
}

#[test]
fn finish_rejects_conflicts_and_collects_warnings() {
    let error = from_text("port 0").unwrap().finish().unwrap_err();
    assert!(error.to_string().contains("nothing to listen on"));
    let (params, warnings) = from_text("active-defrag-cycle-min 5")
        .unwrap()
        .finish()
        .unwrap();
    assert!(params.active_defrag_cycle_min == 5 && Path::new(&params.dir).is_absolute());
    assert_eq!(
        warnings,
        ["'active-defrag-cycle-min' has no effect: memory compaction paces itself"]
    );
}
