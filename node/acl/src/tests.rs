//! Unit tests for ACL rules and permission checks.

use almandine_catalog::params::Params;
use almandine_catalog::{Acl, CommandId, Flags, OwnedRequest};
use almandine_engine::commands::table;
use almandine_engine::commands::testing::words;
use almandine_storage::Rng;

use super::*;

fn defaults() -> Defaults {
    Defaults {
        commands: table::index(),
        all_channels: false,
        implicit_access: false,
    }
}

fn acl(lines: &[&str]) -> AclSnapshot {
    let mut acl = AclSnapshot::new(&Params::default(), table::index());
    for line in lines {
        let words = words(line);
        let rules = words[2..].iter().map(Vec::as_slice);
        let changed = match words[0].as_slice() {
            b"role" => acl.set_role(&words[1], rules, defaults()),
            _ => acl.set_user(&words[1], rules, defaults()),
        };
        changed.unwrap_or_else(|error| panic!("{line}: {error:?}"));
    }
    acl
}

/// Builds an ACL request in database 0.
fn acl_request(id: CommandId, request: &OwnedRequest) -> Request<'_> {
    Request {
        id,
        args: request.args(),
        db: 0,
        db_count: 16,
    }
}

/// Checks whether `user` may run `line` in database 0. Returns `yes` or the denial.
fn check(acl: &AclSnapshot, user: &str, line: &str) -> String {
    let words = words(line);
    let request = OwnedRequest::new(words.iter().map(Vec::as_slice));
    let id = table::index()
        .resolve(request.args())
        .expect("command exists");
    let user = acl.user(user.as_bytes()).expect("user exists");
    let request = acl_request(id, &request);
    match user.check(&request) {
        Ok(()) => "yes".to_owned(),
        Err(Denial { reason, arg_index }) => format!("{reason:?} {arg_index}"),
    }
}

#[test]
fn rules_for_commands_that_we_lack_are_kept_and_change_no_permission() {
    let rules = "+@all -MODULE|load -ft.add -_ft.debug|x (~b +cluster|syncslots +graph.query)";
    let with = acl(&[&format!("user bob on nopass ~a {rules}")]);
    let line = |acl: &AclSnapshot| {
        String::from_utf8(acl.user(b"bob").unwrap().line(RuleFormat::File)).unwrap()
    };
    let saved = line(&with);
    assert!(saved.contains(" +@all -module|load -ft.add -_ft.debug|x ("));
    assert!(saved.ends_with(" -@all +cluster|syncslots +graph.query)"));
    assert_eq!(line(&acl(&[&saved])), saved);
    assert_eq!(check(&with, "bob", "MODULE LIST"), "yes");
    assert_ne!(check(&with, "bob", "GET b"), "yes");

    // Rules without an effect are neither shared nor compared.
    let without = acl(&["user bob on nopass ~a +@all (~b)"]);
    let key = almandine_cluster::topology::SettingKind::User.key(b"bob");
    assert_eq!(with.definition(&key), without.definition(&key));
    let logins = |acl: &AclSnapshot| acl.logins(b"salt", |_, _| false);
    assert_eq!(logins(&with), logins(&without));
}

#[test]
fn lists_keep_the_order_of_their_rules_without_repetitions() {
    let line = |rules: &str| {
        let acl = acl(&["role a +get", "role b +set", &format!("user bob {rules}")]);
        String::from_utf8(acl.user(b"bob").unwrap().line(RuleFormat::File)).unwrap()
    };
    let [x, y, z] = ["0", "1", "2"].map(|digit| digit.repeat(64));
    for (rules, expected) in [
        (
            format!("#{y} #{z} #{x} #{y} !{z} #{z}"),
            format!(" #{y} #{x} #{z} "),
        ),
        (
            "token:c=2 token:c=1 token:c=2 role=b,a,b".to_owned(),
            " token:c=2 token:c=1 role=b,a ".to_owned(),
        ),
        (
            "+setex +get +set|k +config|get -set +config -get".to_owned(),
            " -@all +setex -set +config -get".to_owned(),
        ),
    ] {
        let shown = line(&rules);
        assert!(shown.contains(&expected), "{shown}");
    }
}

#[test]
fn a_misspelled_command_is_still_rejected() {
    for rule in ["-flushal", "-module|lod", "+module|lod", "-graph.a b"] {
        let changed = acl(&[]).set_user(b"bob", [rule.as_bytes()].into_iter(), defaults());
        assert!(changed.is_err(), "{rule}");
    }
}

#[test]
fn one_selector_must_allow_entire_request() {
    let acl = acl(&["user bob on +get ~a* (+set ~b*) (+@all ~c &news)"]);
    for (line, expected) in [
        ("GET a1", "yes"),
        ("SET b1 x", "yes"),
        ("GET b1", "Key 1"),
        ("SET a1 x", "Key 1"),
        ("MGET c c", "yes"),
        ("MGET c a1", "Key 2"),
        ("PUBLISH news x", "yes"),
        ("PUBLISH other x", "Channel 1"),
        ("SUBSCRIBE news other", "Channel 2"),
        ("PSUBSCRIBE news", "yes"),
        ("PSUBSCRIBE n*", "Channel 1"),
        ("UNSUBSCRIBE other", "yes"),
    ] {
        assert_eq!(check(&acl, "bob", line), expected, "{line}");
    }
}

#[test]
fn read_and_write_permissions_are_separate() {
    let acl = acl(&["user bob on +@all %R~r* %W~w* ~b*"]);
    for (line, expected) in [
        ("GET r", "yes"),
        ("SET r x", "Key 1"),
        ("SET w x", "yes"),
        ("SET w x GET", "Key 1"),
        ("GET w", "Key 1"),
        ("GETSET b x", "yes"),
        ("COPY r w", "yes"),
        ("COPY w r", "Key 1"),
        ("SORT r STORE w", "yes"),
        ("SORT r STORE r", "Key 3"),
        // Any permission on a key is enough to check its existence and type.
        ("EXISTS w", "yes"),
        ("EXISTS x", "Key 1"),
        ("BITFIELD r GET u8 0", "yes"),
        ("BITFIELD r SET u8 0 1", "Key 1"),
    ] {
        assert_eq!(check(&acl, "bob", line), expected, "{line}");
    }
}

#[test]
fn role_changes_apply_to_all_its_users() {
    let mut acl = acl(&[
        "role reader +get ~a* (+set ~b*)",
        "user bob on role=reader -@admin +del ~c",
        "user eve on role=reader",
    ]);
    assert_eq!(check(&acl, "bob", "GET a"), "yes");
    assert_eq!(check(&acl, "eve", "SET b x"), "yes");
    assert_eq!(check(&acl, "bob", "DEL c"), "yes");
    assert_eq!(check(&acl, "eve", "DEL c"), "Command 0");
    let none = std::iter::empty;
    let rules = [b"resetkeys".as_slice(), b"~z"];
    acl.set_role(b"reader", rules.into_iter(), defaults())
        .unwrap();
    assert_eq!(check(&acl, "eve", "GET a"), "Key 1");
    assert_eq!(check(&acl, "eve", "GET z"), "yes");
    assert!(!acl.remove_role(b"reader"));
    let wrong = acl.set_user(b"bob", [b"role=absent".as_slice()].into_iter(), defaults());
    let expected = ChangeError::Rule(b"role=absent".to_vec(), RuleError::NoSuchRole);
    assert_eq!(wrong, Err(expected));
    for user in [b"bob", b"eve"] {
        let rules = [b"resetroles".as_slice()];
        acl.set_user(user, rules.into_iter(), defaults()).unwrap();
    }
    assert!(acl.remove_role(b"reader") && !acl.remove_role(b"reader"));
    for (name, reason) in [
        ("", "Role names can't be empty"),
        ("a b", "Role names can't contain spaces or null characters"),
        ("a,b", "Role names can't contain commas"),
        ("a\"b", "Role names can't contain quotes or backslashes"),
        (
            "\u{e4}",
            "Role names can't contain anything but printable ASCII characters",
        ),
    ] {
        let error = acl.set_role(name.as_bytes(), none(), defaults());
        assert_eq!(error, Err(ChangeError::Name(reason)));
    }
    for rule in [
        "on",
        "off",
        "reset",
        ">x",
        "nopass",
        "role=reader",
        "resetroles",
    ] {
        let error = acl.set_role(b"r", [rule.as_bytes()].into_iter(), defaults());
        assert!(
            matches!(error, Err(ChangeError::Rule(_, RuleError::Syntax))),
            "{rule}"
        );
    }
}

/// `+@category` allows exactly the commands that COMMAND reports in that category.
#[test]
fn category_allows_exactly_its_commands() {
    for (name, category) in Acl::all().iter_names() {
        let acl = acl(&[&format!("user bob on allkeys allchannels +@{name}")]);
        for id in table::index().ids() {
            let command = table::entry(id);
            let container = command.name.split('|').next().unwrap_or_default();
            let container = table::index()
                .find_canonical(container.as_bytes())
                .expect("container exists");
            let in_category = |command: &almandine_engine::commands::Command| {
                command.categories().contains(category)
            };
            let is_expected = in_category(command)
                || in_category(table::entry(container))
                || command.flags.contains(Flags::NO_AUTH);
            let count = command.arity.unsigned_abs() as usize;
            let mut line: Vec<&[u8]> = command.name.split('|').map(str::as_bytes).collect();
            line.resize(count.max(line.len()), b"1");
            let request = OwnedRequest::new(line.into_iter());
            let request = acl_request(id, &request);
            let user = acl.user(b"bob").expect("user exists");
            assert_eq!(
                user.check(&request).is_ok(),
                is_expected,
                "{} {name}",
                command.name
            );
        }
    }
}

const FUZZ_RULES: &[&str] = &[
    "on",
    "off",
    "nopass",
    ">secret",
    "<secret",
    "resetpass",
    "~*",
    "~a*",
    "%R~b",
    "%W~\"c",
    "%RW~'d",
    "%~x",
    "resetkeys",
    "&*",
    "&n*",
    "&\\x",
    "resetchannels",
    "+@all",
    "-@all",
    "+get",
    "-GET",
    "+config|get",
    "-config",
    "+select|0",
    "+@read",
    "-@dangerous",
    "(+get ~s)",
    "(~\"q\\\"q\" +@write)",
    "()",
    "(",
    ")",
    "db=1,0",
    "alldbs",
    "resetdbs",
    "clearselectors",
    "reset",
    "role=r",
    "resetroles",
    "sanitize-payload",
    "skip-sanitize-payload",
    "",
    "+",
    "%",
    "~a\x01b",
    "db=",
];

/// Fuzzes with valid and almost valid rules. Accepted rules must survive a round trip through an ACL file.
#[test]
fn accepted_rules_round_trip_through_file() {
    let params = Params::default();
    let (mut rng, mut accepted) = (Rng::new(3), 0);
    for round in 0..20_000 {
        let mut acl = acl(&["role r +@all ~role*"]);
        let rules: Vec<&[u8]> = (0..rng.below(8))
            .map(|_| FUZZ_RULES[rng.below(FUZZ_RULES.len())].as_bytes())
            .collect();
        let set = acl.set_user(b"b'ob", rules.iter().copied(), defaults());
        if set.is_err() {
            continue;
        }
        accepted += 1;
        let line = acl
            .user(b"b'ob")
            .expect("user exists")
            .line(RuleFormat::File);
        let text = [b"role r +@all ~role*\n", line.as_slice()].concat();
        let reloaded = file::read_text(&params, table::index(), &text);
        let reloaded =
            reloaded.unwrap_or_else(|error| panic!("{round}: {error} {}", line.escape_ascii()));
        let lines = |acl: &AclSnapshot| acl.lines(RuleFormat::Display).collect::<Vec<_>>();
        assert_eq!(lines(&reloaded), lines(&acl), "{round}");
        assert_eq!(reloaded.digest(), acl.digest());
    }
    assert!(accepted > 2_000, "{accepted}");
}

#[test]
fn cached_decisions_match_full_check() {
    const RULES: &[&str] = &[
        "+@all",
        "+@read",
        "-@write",
        "+get",
        "-mget",
        "+exec",
        "allkeys",
        "~a*",
        "%R~*",
        "%W~b",
        "~*c",
        "&*",
        "&n*",
        "db=0",
        "db=1",
        "(+@all ~b)",
        "(+set %W~*)",
        "(~* &* +@all -get)",
        "role=r",
    ];
    let (mut rng, mut allowed, mut checked) = (Rng::new(8), 0, 0);
    for _ in 0..300 {
        let rules: Vec<&str> = (0..1 + rng.below(6))
            .map(|_| RULES[rng.below(RULES.len())])
            .collect();
        let mut acl = acl(&["role r +@all ~role"]);
        let rules = rules.iter().map(|rule| rule.as_bytes());
        if acl.set_user(b"bob", rules, defaults()).is_err() {
            continue;
        }
        let user = acl.user(b"bob").expect("user exists");
        for id in table::index().ids() {
            let count = table::entry(id).arity.unsigned_abs() as usize;
            let mut line: Vec<&[u8]> = table::entry(id)
                .name
                .split('|')
                .map(str::as_bytes)
                .collect();
            while line.len() < count + 1 {
                line.push(["a", "b", "bc", "role", "nx"][rng.below(5)].as_bytes());
            }
            let request = OwnedRequest::new(line.into_iter());
            let request = acl_request(id, &request);
            let is_allowed = user.check_selectors(&request).is_ok();
            assert_eq!(
                user.check(&request).is_ok(),
                is_allowed,
                "{}",
                table::entry(id).name
            );
            (allowed, checked) = (allowed + usize::from(is_allowed), checked + 1);
        }
    }
    assert!(
        (checked / 10..checked * 9 / 10).contains(&allowed),
        "{allowed} of {checked}"
    );
}

#[test]
fn connection_stays_authenticated_until_user_is_deleted() {
    let accounts = Accounts::from_snapshot(acl(&["user bob on >p +@all ~* &*"]));
    let mut login = Login::new(&accounts);
    assert_eq!(login.access(), Access::Full);
    let user = accounts.acl().authenticate(b"bob", b"p").cloned();
    assert!(accounts.acl().authenticate(b"bob", b"q").is_none());
    assert!(accounts.acl().authenticate(b"bo", b"p").is_none());
    login.set_user(user.expect("the password is right"));
    let change = |rule: &'static str| {
        let rules = [rule.as_bytes()];
        let change = |acl: &mut AclSnapshot| acl.set_user(b"bob", rules.into_iter(), defaults());
        accounts.change(change).expect("rule is valid");
    };
    change("-get");
    assert_eq!(
        login.access(),
        Access::Full,
        "access is cached until the next refresh"
    );
    assert!(login.refresh(&accounts));
    assert_eq!(login.access(), Access::Limited);
    // Disabling a user keeps its clients authenticated but rejects new logins.
    change("off");
    assert!(login.refresh(&accounts) && login.is_authenticated());
    assert!(accounts.acl().authenticate(b"bob", b"p").is_none());
    let removed = accounts.change(|acl| match acl.remove_user(b"bob") {
        true => Ok(()),
        false => Err(()),
    });
    assert!(removed.is_ok());
    change("on");
    assert!(
        !login.refresh(&accounts),
        "a recreated user is a different user"
    );
    assert_eq!(login.access(), Access::None);
}

#[test]
fn requires_auth_while_default_user_has_password() {
    let accounts = Accounts::new(&Params::default(), table::index());
    let mut early = Login::new(&accounts);
    let mut params = Params::default();
    params.set("requirepass", &[b"secret"]).unwrap();
    accounts.set_default_password(&params);
    let mut late = Login::new(&accounts);
    assert!(
        early.refresh(&accounts) && early.is_authenticated(),
        "connected before the password was set"
    );
    assert!(!late.is_authenticated());
    accounts.set_default_password(&Params::default());
    assert!(late.refresh(&accounts) && late.is_authenticated());
}

#[test]
fn exec_conditions_require_read_permission() {
    // As in Valkey, EXEC takes conditions on keys: `NX key`, `XX key` and `IFEQ key value`.
    let acl = acl(&["user bob on >p +@all ~own:* %W~others:*"]);
    let bob = acl.user(b"bob").expect("user exists");
    assert!(bob.may_call(&[b"exec"]));
    assert!(bob.may_call(&[b"exec", b"nx", b"own:1", b"ifeq", b"own:2", b"x"]));
    for key in [&b"others:1"[..], b"secret"] {
        assert!(!bob.may_call(&[b"exec", b"nx", b"own:1", b"ifeq", key, b"x"]));
        assert!(!bob.may_call(&[b"exec", b"xx", key]));
    }
}
