use clap::CommandFactory;

use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split_whitespace()).and_then(Cli::checked)
}

#[test]
fn the_format_may_stand_before_the_verb() {
    let moved = |line: &str| {
        let words = line.split(' ').map(OsString::from).collect();
        let words = with_format_after_verb(words);
        let words: Vec<String> = words.iter().map(|w| w.to_string_lossy().into()).collect();
        words.join(" ")
    };
    let cases = [
        ("r -o json status", "r status -o json"),
        (
            "r -e a:1 --output=json get k",
            "r -e a:1 get --output=json k",
        ),
        ("r --ascii -ojson get -- -o", "r --ascii get -ojson -- -o"),
        ("r --theme dark -ojson ring", "r --theme dark ring -ojson"),
        ("r status -o json", "r status -o json"),
        ("r -o json", "r -o json"),
        ("r -e status", "r -e status"),
        ("r", "r"),
    ];
    for (line, want) in cases {
        assert_eq!(moved(line), want);
    }
}

#[test]
fn the_definition_is_valid() {
    Cli::command().debug_assert();
}

#[test]
fn a_restart_without_a_way_lists_them() {
    let told = parse("ringmaster restart").expect_err("no way").to_string();
    assert!(
        told.contains("--rolling") && told.contains("--clean"),
        "{told}"
    );
}

#[test]
fn lines_are_parsed_or_refused() {
    let cli = parse("ringmaster --endpoint a:1 --endpoint=b:2,c:3").expect("valid");
    assert_eq!(cli.common.endpoints, ["a:1", "b:2", "c:3"]);
    assert!(cli.verb.is_none() && !cli.common.read_only);
    let cli = parse("ringmaster --endpoint a:1,b:2, --color NEVER").expect("valid");
    assert_eq!(cli.common.endpoints, ["a:1", "b:2"]);
    let cli = parse("ringmaster status --endpoint a:1 --output json").expect("valid");
    assert_eq!(cli.common.endpoints, ["a:1"]);
    assert_eq!(
        parse("ringmaster").expect("valid").common.endpoints.len(),
        3
    );
    for good in [
        "ringmaster get k",
        "ringmaster put k -5",
        "ringmaster restart --clean --yes",
        "ringmaster restart --rolling",
        "ringmaster restart --finish --pause 10s",
        "ringmaster restart node-1 --yes",
        "ringmaster logs node-1 node-2 -f",
        "ringmaster nodes",
        "ringmaster demo --no-console",
        "ringmaster wait",
        "ringmaster status -o JSON",
        "ringmaster wait --members 3 --quorum --timeout 5 -o json",
        "ringmaster get k l m",
        "ringmaster get --batch keys.txt",
        "ringmaster put --batch -",
        "ringmaster put k v --if-absent",
        "ringmaster put k - --raw",
        "ringmaster get k --raw",
        "ringmaster put k v --if-match AVq0w2kA",
        "ringmaster ring user:42",
        "ringmaster ring -- plan",
        "ringmaster ring plan leave node-3 --output json",
        "ringmaster ring plan join a b c",
        "ringmaster ring plan cancel",
        "ringmaster ring apply p1 --wait",
        "ringmaster leave node-3",
        "ringmaster replace node-3 node-4 --yes -e a:1",
        "ringmaster rebalance --yes --timeout 5",
        "ringmaster adopt --endpoints a:1,b:2 --into c:3 --yes",
        "ringmaster repair",
        "ringmaster refill node-1 --accept-loss --yes",
        "ringmaster ls user: --limit 10",
        "ringmaster list user: --siblings --limit 10",
        "ringmaster top",
        "ringmaster top user: --token-name web --address 10.0.0.7 --limit 5 --once",
        "ringmaster du user: --keys",
        "ringmaster get top du",
        "ringmaster rm k",
        "ringmaster watch k -o json",
        "ringmaster watch --prefix config/ -- nginx -s reload",
        "ringmaster set k v",
        "ringmaster keyring list",
        "ringmaster events -f",
        "ringmaster bundle -o json",
        "ringmaster open incident.json.gz",
        "ringmaster start",
        "ringmaster standby node-1 node-2 --yes",
        "ringmaster cert create --dir certs node-1=10.0.0.1,db1 node-2",
        "ringmaster completions bash",
        "ringmaster backup /backup/ring --keep 14 --rate 20MiB",
        "ringmaster verify /backup/ring --max-age 26h",
        "ringmaster restore /backup/ring --prefix user: --overwrite --yes",
        "ringmaster export user:",
        "ringmaster import - --yes",
        "ringmaster sync --prefix a/ --from-cluster test --from-prefix b/ --check",
    ] {
        assert!(parse(good).is_ok(), "{good}");
    }
    for bad in [
        "ringmaster restart",
        "ringmaster refill node-1 --yes",
        "ringmaster restart --clean --rolling",
        "ringmaster restart --clean --pause 1s",
        "ringmaster restart node-1 --rolling",
        "ringmaster restart node-1 node-2",
        "ringmaster --color=pink",
        "ringmaster frobnicate",
        "ringmaster get",
        "ringmaster demo --nodes 0",
        "ringmaster demo --busy --from backup",
        "ringmaster wait --members 0",
        "ringmaster put k",
        "ringmaster watch -- true",
        "ringmaster watch k --prefix p",
        "ringmaster watch k true",
        "ringmaster put k v --batch f",
        "ringmaster put --raw --batch f",
        "ringmaster get k --raw -o json",
        "ringmaster put k v --if-match a --if-absent",
        "ringmaster put k v --if-match a,b",
        "ringmaster get",
        "ringmaster get k --batch f",
        "ringmaster ring plan",
        "ringmaster ring plan replace a",
        "ringmaster ring plan join",
        "ringmaster leave",
        "ringmaster leave a/b",
        "ringmaster ring apply",
        "ringmaster adopt --into c:3",
        "ringmaster adopt --endpoints a:1",
        "ringmaster cert create node-1",
        "ringmaster cert create --dir certs",
        "ringmaster cert create --dir certs --days 0 node-1",
        "ringmaster cert create --dir certs node-1=db:8081",
        "ringmaster --endpoint nowhere",
        "ringmaster list --siblings --locks",
        "ringmaster list --values --delimiter /",
        "ringmaster sync --prefix a/",
        "ringmaster sync --prefix a/ --from-dir d --from-cluster test",
        "ringmaster sync --prefix a/ --from-prefix b/ --raw",
        "ringmaster sync --prefix a/ --from-dir d --check --yes",
        "ringmaster top --limit 0",
        "ringmaster du --limit 1001",
        "ringmaster open",
        "ringmaster backup",
        "ringmaster backup d --keep 0",
        "ringmaster backup d --rate fast",
        "ringmaster verify d --max-age 26",
        "ringmaster --endpoint=",
        "ringmaster --endpoint ,",
        "ringmaster --endpoint a:1;b:2",
    ] {
        let error = parse(bad).expect_err(bad);
        assert_eq!(error.exit_code(), 2, "{bad}");
    }
}

/// Each argument of each subcommand, with the words that lead to it.
fn arguments(command: &clap::Command, path: &str) -> Vec<(String, clap::Arg)> {
    let own = command
        .get_arguments()
        .map(|arg| (path.to_owned(), arg.clone()));
    let below = command
        .get_subcommands()
        .flat_map(|sub| arguments(sub, &format!("{path} {}", sub.get_name())));
    own.chain(below).collect()
}

fn has_type<T: 'static>(arg: &clap::Arg) -> bool {
    arg.get_value_parser().type_id() == std::any::TypeId::of::<T>()
}

#[test]
fn every_prefix_and_every_past_moment_has_the_one_type() {
    for (path, arg) in arguments(&Cli::command(), "r") {
        let id = arg.get_id().as_str();
        let name = arg.get_value_names().map_or("", |names| names[0].as_str());
        let is_prefix = name.contains("PREFIX") || id.contains("prefix");
        let is_moment =
            name.contains("TIME") || ["since", "until", "at", "before", "to"].contains(&id);
        let types = (has_type::<Prefix>(&arg), has_type::<time::Moment>(&arg));
        assert_eq!(types, (is_prefix, is_moment), "{path}: {id}");
    }
}

#[test]
fn every_prefix_refuses_a_pattern_and_has_a_flag() {
    let all = arguments(&Cli::command(), "r");
    let prefixes: Vec<_> = all
        .iter()
        .filter(|(_, arg)| has_type::<Prefix>(arg))
        .collect();
    assert!(prefixes.len() >= 17, "{}", prefixes.len());
    for (path, arg) in &prefixes {
        let has_flag =
            |(other, arg): &&(String, clap::Arg)| other == path && arg.get_long().is_some();
        assert!(prefixes.iter().any(has_flag), "{path}");
        let why = refusal(path, arg, "config/*").expect(path);
        assert!(why.contains(r#"write "config/""#), "{path}: {why}");
        assert_eq!(refusal(path, arg, "config/"), None, "{path}");
    }
}

/// What the parser of this argument alone says against `text`.
fn refusal(path: &str, arg: &clap::Arg, text: &str) -> Option<String> {
    let alone = clap::Arg::new("alone").value_parser(arg.get_value_parser().clone());
    let parsed = clap::Command::new("r")
        .arg(alone)
        .try_get_matches_from([path, text]);
    parsed.err().map(|error| error.to_string())
}

#[test]
fn an_empty_prefix_selects_all_keys_only_for_a_read() {
    let (mut empty, mut star) = (Vec::new(), Vec::new());
    for (path, arg) in arguments(&Cli::command(), "r") {
        for (text, taking) in [("", &mut empty), ("*", &mut star)] {
            if has_type::<Prefix>(&arg) && refusal(&path, &arg, text).is_none() {
                taking.push(path[2..].to_owned());
            }
        }
    }
    empty.dedup();
    star.dedup();
    star.retain(|path| !empty.contains(path));
    // `sync` then refuses a prefix that names no folder
    assert_eq!(empty, ["top", "du", "list", "sync", "watch", "export"]);
    assert_eq!(
        star,
        [
            "limit add",
            "limit remove",
            "history",
            "revert",
            "restore",
            "token create"
        ]
    );
}

#[test]
fn every_other_empty_argument_is_refused_unless_it_has_a_meaning() {
    let mut taken = std::collections::BTreeSet::new();
    for (path, arg) in arguments(&Cli::command(), "r") {
        if !arg.get_action().takes_values() || has_type::<Prefix>(&arg) {
            continue;
        }
        // without the other arguments, which it may need
        let alone = clap::Arg::new(arg.get_id())
            .long("alone")
            .value_parser(arg.get_value_parser().clone());
        let command = clap::Command::new("r").arg(alone);
        let parsed = command.clone().try_get_matches_from([&*path, "--alone="]);
        if parsed.is_ok_and(|matches| empty::refusal(&command, &matches).is_none()) {
            taken.insert(arg.get_id().to_string());
        }
    }
    assert_eq!(
        Vec::from_iter(taken),
        [
            "ca_file",
            "command",
            "endpoints",
            "reason",
            "token_file",
            "value"
        ]
    );
}
