//! Unit tests for ACL rules and permission checks.

use almandine_catalog::params::Params;
use almandine_catalog::{Acl, CommandId, Flags, OwnedRequest};
use almandine_storage::Rng;

use super::*;
use crate::commands::table;
use crate::commands::testing::words;

fn defaults() -> Defaults {
    Defaults {
        commands: table::index(),
        all_channels: false,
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
fn wanted(id: CommandId, request: &OwnedRequest) -> Request<'_> {
    Request {
        id,
        args: request.args(),
        db: 0,
        db_count: 16,
    }
}

/// Checks whether `user` may run `line` in database 0. Returns `yes` or the denial.
fn asked(acl: &AclSnapshot, user: &str, line: &str) -> String {
    let words = words(line);
    let request = OwnedRequest::new(words.iter().map(Vec::as_slice));
    let id = table::index().resolve(request.args()).expect("a command");
    let user = acl.user(user.as_bytes()).expect("a user");
    let request = wanted(id, &request);
    match user.check(&request) {
        Ok(()) => "yes".to_owned(),
        Err(Denial { reason, at }) => format!("{reason:?} {at}"),
    }
}

#[test]
fn what_one_selector_allows_in_part_is_not_allowed() {
    let acl = acl(&["user bob on +get ~a* (+set ~b*) (+@all ~c &news)"]);
    for (line, answer) in [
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
        assert_eq!(asked(&acl, "bob", line), answer, "{line}");
    }
}

#[test]
fn reading_and_writing_are_different_rights() {
    let acl = acl(&["user bob on +@all %R~r* %W~w* ~b*"]);
    for (line, answer) in [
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
        assert_eq!(asked(&acl, "bob", line), answer, "{line}");
    }
}

#[test]
fn a_role_adds_to_the_rules_of_its_users_and_changes_with_all() {
    let mut acl = acl(&[
        "role reader +get ~a* (+set ~b*)",
        "user bob on role=reader -@admin +del ~c",
        "user eve on role=reader",
    ]);
    assert_eq!(asked(&acl, "bob", "GET a"), "yes");
    assert_eq!(asked(&acl, "eve", "SET b x"), "yes");
    assert_eq!(asked(&acl, "bob", "DEL c"), "yes");
    assert_eq!(asked(&acl, "eve", "DEL c"), "Command 0");
    let none = std::iter::empty;
    let rules = [b"resetkeys".as_slice(), b"~z"];
    acl.set_role(b"reader", rules.into_iter(), defaults())
        .unwrap();
    assert_eq!(asked(&acl, "eve", "GET a"), "Key 1");
    assert_eq!(asked(&acl, "eve", "GET z"), "yes");
    assert!(!acl.remove_role(b"reader"));
    let wrong = acl.set_user(b"bob", [b"role=nobody".as_slice()].into_iter(), defaults());
    let expected = ChangeError::Rule(b"role=nobody".to_vec(), RuleError::NoSuchRole);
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
fn each_category_allows_its_commands_and_no_others() {
    for (name, category) in Acl::all().iter_names() {
        let acl = acl(&[&format!("user bob on allkeys allchannels +@{name}")]);
        for id in table::index().ids() {
            let command = table::entry(id);
            let container = command.name.split('|').next().unwrap_or_default();
            let container = table::index()
                .find_own(container.as_bytes())
                .expect("a container");
            let is_in =
                |command: &crate::commands::Command| command.categories().contains(category);
            let is_expected = is_in(command)
                || is_in(table::entry(container))
                || command.flags.contains(Flags::NO_AUTH);
            let count = command.arity.unsigned_abs() as usize;
            let mut line: Vec<&[u8]> = command.name.split('|').map(str::as_bytes).collect();
            line.resize(count.max(line.len()), b"1");
            let request = OwnedRequest::new(line.into_iter());
            let request = wanted(id, &request);
            let user = acl.user(b"bob").expect("a user");
            assert_eq!(
                user.check(&request).is_ok(),
                is_expected,
                "{} {name}",
                command.name
            );
        }
    }
}

const NEARLY_RIGHT: &[&str] = &[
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
fn whatever_rules_are_taken_files_hold_them() {
    let params = Params::default();
    let (mut rng, mut taken) = (Rng::new(3), 0);
    for round in 0..20_000 {
        let mut acl = acl(&["role r +@all ~role*"]);
        let rules: Vec<&[u8]> = (0..rng.below(8))
            .map(|_| NEARLY_RIGHT[rng.below(NEARLY_RIGHT.len())].as_bytes())
            .collect();
        let set = acl.set_user(b"b'ob", rules.iter().copied(), defaults());
        if set.is_err() {
            continue;
        }
        taken += 1;
        let line = acl.user(b"b'ob").expect("a user").line(Reader::File);
        let text = [b"role r +@all ~role*\n", line.as_slice()].concat();
        let again = file::read_text(&params, table::index(), &text);
        let again =
            again.unwrap_or_else(|error| panic!("{round}: {error} {}", line.escape_ascii()));
        let told = |acl: &AclSnapshot| acl.lines(Reader::People).collect::<Vec<_>>();
        assert_eq!(told(&again), told(&acl), "{round}");
        assert_eq!(again.digest(), acl.digest());
    }
    assert!(taken > 2_000, "{taken}");
}

#[test]
fn prepared_decisions_are_those_of_the_rules() {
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
    let (mut rng, mut allowed, mut asked) = (Rng::new(8), 0, 0);
    for _ in 0..300 {
        let rules: Vec<&str> = (0..1 + rng.below(6))
            .map(|_| RULES[rng.below(RULES.len())])
            .collect();
        let mut acl = acl(&["role r +@all ~role"]);
        let rules = rules.iter().map(|rule| rule.as_bytes());
        if acl.set_user(b"bob", rules, defaults()).is_err() {
            continue;
        }
        let user = acl.user(b"bob").expect("a user");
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
            let request = wanted(id, &request);
            let is_allowed = user.check_selectors(&request).is_ok();
            assert_eq!(
                user.check(&request).is_ok(),
                is_allowed,
                "{}",
                table::entry(id).name
            );
            (allowed, asked) = (allowed + usize::from(is_allowed), asked + 1);
        }
    }
    assert!(
        (asked / 10..asked * 9 / 10).contains(&allowed),
        "{allowed} of {asked}"
    );
}

#[test]
fn a_connection_is_who_it_was_until_its_user_is_gone() {
    let accounts = Accounts::of(acl(&["user bob on >p +@all ~* &*"]));
    let mut login = Login::new(&accounts);
    assert_eq!(login.access(), Access::Full);
    let user = accounts.acl().log_in(b"bob", b"p").cloned();
    assert!(accounts.acl().log_in(b"bob", b"q").is_none());
    assert!(accounts.acl().log_in(b"bo", b"p").is_none());
    login.enter(user.expect("the password is right"));
    let change = |rule: &'static str| {
        let rules = [rule.as_bytes()];
        let change = |acl: &mut AclSnapshot| acl.set_user(b"bob", rules.into_iter(), defaults());
        accounts.change(change).expect("a rule");
    };
    change("-get");
    assert_eq!(login.access(), Access::Full, "until it looks");
    assert!(login.look(&accounts));
    assert_eq!(login.access(), Access::Limited);
    // Disabling a user keeps its clients authenticated but rejects new logins.
    change("off");
    assert!(login.look(&accounts) && login.is_in());
    assert!(accounts.acl().log_in(b"bob", b"p").is_none());
    let removed = accounts.change(|acl| match acl.remove_user(b"bob") {
        true => Ok(()),
        false => Err(()),
    });
    assert!(removed.is_ok());
    change("on");
    assert!(!login.look(&accounts), "another user has the name");
    assert_eq!(login.access(), Access::None);
}

#[test]
fn a_password_is_asked_while_the_default_user_has_one() {
    let accounts = Accounts::new(&Params::default(), table::index());
    let mut early = Login::new(&accounts);
    let mut params = Params::default();
    params.set("requirepass", &[b"secret"]).unwrap();
    accounts.set_default_password(&params);
    let mut late = Login::new(&accounts);
    assert!(early.look(&accounts) && early.is_in(), "it came before");
    assert!(!late.is_in());
    accounts.set_default_password(&Params::default());
    assert!(late.look(&accounts) && late.is_in());
}

#[test]
fn conditions_of_exec_tell_of_keys_that_may_be_read_alone() {
    let acl = acl(&["user bob on >p +@all ~own:* %W~others:*"]);
    let bob = acl.user(b"bob").expect("a user");
    assert!(bob.may_call(&[b"exec"]));
    assert!(bob.may_call(&[b"exec", b"nx", b"own:1", b"ifeq", b"own:2", b"x"]));
    for key in [&b"others:1"[..], b"secret"] {
        assert!(!bob.may_call(&[b"exec", b"nx", b"own:1", b"ifeq", key, b"x"]));
        assert!(!bob.may_call(&[b"exec", b"xx", key]));
    }
}
