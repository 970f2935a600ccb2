//! What users type from the habits of etcdctl, consul, redis-cli and kubectl, and typing errors.
//!
//! Only a command line that is refused comes here. A guess that reads may work; any other gets a tip. No tip names a
//! subcommand that deletes keys or changes the ring.

use std::ffi::OsString;

use clap::{
    Command, CommandFactory,
    error::{ContextKind, ContextValue, ErrorKind},
};
use ringmaster_shared::variables::is_slip;

use super::{
    BEFORE_VERB, Cli,
    words::{OF_BACKUPS, OF_BUNDLES},
};

/// The first words of a guess, separated by `|`, and the subcommand that reads the same.
#[rustfmt::skip]
const TRANSLATIONS: [(&str, &str); 8] = [
    ("health|endpoint health|alarm list", "check"),
    ("info|ping|cluster-info|cluster info|cluster status|endpoint status", "status"),
    ("member list|member ls|members list|node list|node ls|nodes list|cluster nodes|catalog nodes|operator raft list-peers", "members"),
    ("kv get", "get"),
    ("kv list|kv ls", "list"),
    ("user list|acl token list|tokens", "token list"),
    ("locks", "list --locks"),
    ("version", "--version"),
];

const MEMBERSHIP: &str = "`ringmaster members` lists the nodes, `ringmaster doctor` has the steps for a dead one, and \
    `ringmaster --help` the ring changes";

/// The first words of a guess, and its tip. The first row that fits counts.
#[rustfmt::skip]
const SUBCOMMAND_TIPS: [(&str, &str); 20] = [
    ("keys", "`ringmaster list [PREFIX]` has the keys that the cluster stores, and `ringmaster keyring --help` those that encrypt gossip"),
    ("scan|dbsize|search|find|grep", "`ringmaster list [PREFIX]` lists keys, `ringmaster list --contains TEXT` searches values, and `ringmaster du` counts them"),
    ("ttl|pttl", "`ringmaster get KEY --output json` shows the deadline as expires_at"),
    ("expire|setex|lease", "`ringmaster put KEY VALUE --ttl 30s` stores a value that expires, and `ringmaster renew KEY --ttl 30s` extends it"),
    ("kv put|create|apply|edit|mset", "`ringmaster put KEY VALUE` writes a key; `ringmaster sync --help` explains how to write a directory of files"),
    ("mget|exists|cat|read|show", "`ringmaster get KEY` reads one key or several"),
    ("kv export|dump", "`ringmaster export` prints keys and values"),
    ("cp|copy|mv|move|rename|diff|make-mirror", "`ringmaster sync --help` explains how to compare and copy a prefix"),
    ("snapshot|save|bgsave", "`ringmaster backup DIR` saves all keys, and `ringmaster verify DIR` reads them again"),
    ("txn|multi|cas|setnx", "there are no transactions over several keys; `ringmaster put --help` has the conditions for one"),
    ("incr|decr|incrby|hset|hget|hgetall|zadd|eval", "Redis commands go to the Redis port of a node (ringd --redis-port), for example with redis-cli"),
    ("monitor|subscribe|tail", "`ringmaster watch --prefix PREFIX` follows keys, `ringmaster top` requests, and `ringmaster logs --follow` the nodes"),
    ("elect|campaign|session", "`ringmaster lock NAME --ttl 30s -- COMMAND` runs a command in one place at a time"),
    ("user|role|auth|acl|login", "clients authenticate with tokens: see `ringmaster token --help`"),
    ("member|node|cluster|endpoint|force-leave|scale|describe|operator", MEMBERSHIP),
    ("config|settings", "ringd --help lists the settings; edit ring/settings.toml, and see `ringmaster deploy --help`"),
    ("defrag|compact|compaction", "nodes compact their stores automatically; `ringmaster jobs` shows that work"),
    ("undo|rollback|audit|blame", "`ringmaster history KEY` shows who changed a key, and how to undo it"),
    ("dashboard|ui|tui|console", "`ringmaster` without a subcommand opens the dashboard"),
    ("kv|agent|server|serve", "keys need no group, as in `ringmaster get KEY`; a node is the binary ringd, and `ringmaster demo` starts three"),
];

/// The subcommands (empty for all), the flags that they refuse, and the tip. The first row that fits counts.
/// A tip that begins with a flag fits only the subcommands that use that flag.
#[rustfmt::skip]
const FLAG_TIPS: [(&str, &str, &str); 18] = [
    ("get", "--recurse|--recursive|--from-key|-r", "`ringmaster list PREFIX --values` prints keys with their values"),
    ("get|list|ls", "--keys-only|--keys", "`ringmaster list PREFIX` prints only keys"),
    ("get", "--print-value-only", "`ringmaster get KEY` prints only the value, and with --raw its bytes"),
    ("get", "--rev|--revision|--version|--at", "`ringmaster history KEY` shows earlier versions"),
    ("get|list|ls", "--watch|--follow|-f", "`ringmaster watch KEY` follows a key, and `ringmaster watch --prefix PREFIX` several"),
    ("put|set", "--lease|--ex|--expire|--expires", "--ttl 30s lets the value expire"),
    ("put|set", "--file|--from-file|-f", "`ringmaster put KEY -` reads the value from standard input"),
    ("put|set", "--cas|--nx|--modify-index|--prev-kv", "--if-match CONTEXT and --if-absent make the write conditional"),
    ("del|rm|delete|list|ls|watch", "--recurse|--recursive|-r|--all", "--prefix PREFIX selects all keys that begin with it"),
    ("sync", "--to-dir", "sync writes no files; `ringmaster export` prints keys and values, and `ringmaster get KEY --raw` returns the exact bytes of a file that was synced with --raw"),
    ("logs|log|events", "-n|--lines", "--limit NUMBER chooses how many lines"),
    ("logs|log", "--level", "`ringmaster events --since 10m` has the important lines with their severity, and the journal of a machine has all"),
    ("deploy|token", "--user|--port|-p|-l|-i", "--ssh 'ssh -l USER -p PORT -i KEY' sets how it logs in to the machines"),
    ("", "-w|--write-out|--format|--json", "--output json prints JSON"),
    ("", "--host|--port|-p|--addr|--http-addr|--server|--url", "--endpoint HOST:PORT chooses the node"),
    ("", "--cacert|--ca|--ca-cert|--tls", "--ca-file FILE turns on TLS"),
    ("", "--token|--user|--password", "--token-file FILE sends a token"),
    ("", "--context", "--cluster NAME chooses a cluster of the config file"),
];

/// These use no endpoints, although they accept the shared flags.
const WITHOUT_ENDPOINTS: &str = "init|deploy|install|cert|token create|token revoke|keyring generate|kubernetes|demo|\
    open|verify|completions|man";

/// The subcommands that change nothing. Only these are offered after a typo.
const HARMLESS: [&str; 25] = [
    "status",
    "members",
    "nodes",
    "ring",
    "quorum",
    "check",
    "doctor",
    "top",
    "du",
    "wait",
    "get",
    "list",
    "watch",
    "history",
    "events",
    "logs",
    "bundle",
    "open",
    "backup",
    "verify",
    "export",
    "help",
    "demo",
    "completions",
    "man",
];

/// Where the subcommand begins.
fn start(words: &[OsString]) -> usize {
    let mut at = 1;
    while let Some(option) = words
        .get(at)
        .map(|word| word.to_string_lossy())
        .filter(|word| word.starts_with('-'))
    {
        at += 1 + usize::from(BEFORE_VERB.contains(&&*option));
    }
    at.min(words.len())
}

/// The number of words of the guess with which `words` begin.
fn leading(guesses: &str, words: &[OsString]) -> Option<usize> {
    guesses.split('|').find_map(|guess| {
        let count = guess.split(' ').count();
        let mut pairs = guess.split(' ').zip(words.get(..count)?);
        pairs
            .all(|(wanted, word)| word.eq_ignore_ascii_case(wanted))
            .then_some(count)
    })
}

/// The command line that reads what the guess would.
pub(super) fn translated(words: &[OsString]) -> Option<Vec<OsString>> {
    let (before, mut rest) = (&words[..start(words)], words[start(words)..].to_vec());
    // `--output` before a guess of two words has been moved between them
    let is_format = |word: &OsString| word == "-o" || word == "--output";
    if rest.len() > 3 && is_format(&rest[1]) {
        rest[1..].rotate_left(2);
    }
    // in etcdctl, `--prefix` has no value, and may follow the key
    match rest.iter().position(|word| word == "--prefix") {
        Some(at) if rest[0] == "get" => {
            rest[at] = "--values".into();
            rest[0] = "list".into();
        }
        Some(2) if rest.len() == 3 && leading("watch|list|ls|history", &rest).is_some() => {
            rest.swap(1, 2);
        }
        _ => {
            let mut rows = TRANSLATIONS.iter();
            let (count, ours) =
                rows.find_map(|(guesses, ours)| Some((leading(guesses, &rest)?, ours)))?;
            rest.splice(..count, ours.split(' ').map(OsString::from));
        }
    }
    Some([before, &rest].concat())
}

/// Replaces the tips of clap, which compares only the spelling.
pub(super) fn with_tip(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let words = &words[start(words)..];
    let text = |kind| {
        error
            .get(kind)
            .map(ContextValue::to_string)
            .unwrap_or_default()
    };
    let (typed, similar, tip) = match error.kind() {
        ErrorKind::InvalidSubcommand
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let tip = SUBCOMMAND_TIPS
                .iter()
                .find(|(guesses, _)| leading(guesses, words).is_some());
            (
                text(ContextKind::InvalidSubcommand),
                ContextKind::SuggestedSubcommand,
                tip.map(|(_, tip)| *tip),
            )
        }
        ErrorKind::UnknownArgument => {
            let flag = text(ContextKind::InvalidArg);
            // `put KEY --file x` takes the flag for its value, and refuses the next word
            let value = words.get(2).map(|word| word.to_string_lossy());
            let tip = flag_tip(words, &flag)
                .or_else(|| flag_tip(words, value.as_ref().filter(|word| word.starts_with('-'))?));
            (flag, ContextKind::SuggestedArg, tip)
        }
        _ => return error,
    };
    if typed.starts_with("--") {
        // clap would explain how to pass the flag as a value
        error.remove(ContextKind::Suggested);
    }
    let mut names = match error.remove(similar) {
        Some(ContextValue::Strings(names)) => names,
        Some(ContextValue::String(name)) => vec![name],
        _ => Vec::new(),
    };
    names.retain(|name| {
        is_slip(&typed, name) && (name.starts_with('-') || HARMLESS.contains(&name.as_str()))
    });
    match tip {
        // `keys` is also a name of `keyring`, whose help clap would print
        Some(tip) if error.kind() != ErrorKind::UnknownArgument => {
            let what = format!("unrecognized subcommand '{}'", words[0].to_string_lossy());
            return Cli::command().error(
                ErrorKind::InvalidSubcommand,
                format!("{what}\n\n  tip: {tip}"),
            );
        }
        Some(tip) => {
            error.insert(
                ContextKind::Suggested,
                ContextValue::StyledStrs(vec![tip.into()]),
            );
        }
        None if !names.is_empty() => {
            error.insert(similar, ContextValue::Strings(names));
        }
        None => {}
    }
    error
}

fn flag_tip(words: &[OsString], flag: &str) -> Option<&'static str> {
    if leading("lock|watch", words).is_some() && !flag.starts_with('-') {
        return Some("put -- before the command, as in `ringmaster lock NAME -- COMMAND`");
    }
    if leading("backup verify|backup restore|backup list", words).is_some() {
        return Some(OF_BACKUPS);
    }
    if leading("bundle open", words).is_some() {
        return Some(OF_BUNDLES);
    }
    let mut rows = FLAG_TIPS.iter();
    let found = rows.find(|(subcommands, flags, tip)| {
        let offered = tip.strip_prefix("--").and_then(|tip| tip.split(' ').next());
        (subcommands.is_empty() || leading(subcommands, words).is_some())
            && flags.split('|').any(|known| known == flag)
            && offered.is_none_or(|offered| uses_flag(words, offered))
    });
    found.map(|(.., tip)| *tip)
}

/// Whether the flag has an effect on the subcommand with which `words` begin.
fn uses_flag(words: &[OsString], long: &str) -> bool {
    let root = Cli::command();
    let has_it = |command: &Command| {
        command
            .get_arguments()
            .any(|arg| arg.get_long() == Some(long))
    };
    let typed = words.iter().fold(&root, |command, word| {
        command.find_subcommand(word).unwrap_or(command)
    });
    has_it(typed) || (has_it(&root) && leading(WITHOUT_ENDPOINTS, words).is_none())
}

#[cfg(test)]
mod tests {
    use super::{
        super::{matches_of, with_format_after_verb},
        *,
    };

    /// The subcommand that runs, or the message.
    fn outcome(line: &str) -> Result<String, String> {
        let words = format!("ringmaster {line}");
        let matches = matches_of(&with_format_after_verb(
            words.split_whitespace().map(OsString::from).collect(),
        ));
        let matches = matches.map_err(|error| error.to_string())?;
        Ok(matches.subcommand_name().unwrap_or_default().to_owned())
    }

    #[test]
    fn a_guess_that_reads_works() {
        for (guesses, ours) in TRANSLATIONS {
            let name = ours.split(' ').next().expect("a word");
            assert!(HARMLESS.contains(&name) || ["token list", "--version"].contains(&ours));
            for guess in guesses.split('|') {
                let key = if ours == "get" { "k" } else { "" };
                for options in ["", "--endpoints a:1 -o json"] {
                    match outcome(&format!("{options} {guess} {key}")) {
                        Ok(ran) => assert_eq!(ran, name),
                        Err(text) => assert!(
                            guess == "version" && text.contains("commit"),
                            "{guess}: {text}"
                        ),
                    }
                }
            }
        }
        for line in [
            "logs --tail 5",
            "events --tail=5",
            "status --endpoints a:1",
            "-o json token list",
        ] {
            assert!(outcome(line).is_ok(), "{line}");
        }
        for (line, ran) in [
            ("get --prefix a/", "list"),
            ("get a/ --prefix", "list"),
            ("watch a/ --prefix", "watch"),
            ("history a/ --prefix", "history"),
        ] {
            assert_eq!(outcome(line).as_deref(), Ok(ran), "{line}");
        }
        for line in ["del a/ --prefix", "revert a/ --prefix", "logs --wrong"] {
            assert!(!outcome(line).expect_err(line).contains("tip"), "{line}");
        }
    }

    #[test]
    fn every_other_guess_gets_its_tip() {
        let mut lines = vec![
            ("lock k echo hi".to_owned(), "put -- before"),
            ("put k --file x".to_owned(), "standard input"),
            ("backup verify dir".to_owned(), OF_BACKUPS),
            ("bundle open file".to_owned(), OF_BUNDLES),
        ];
        for (guesses, tip) in SUBCOMMAND_TIPS {
            lines.extend(guesses.split('|').map(|guess| (format!("{guess} x"), tip)));
        }
        for (subcommands, flags, tip) in FLAG_TIPS {
            let subcommand = subcommands
                .split('|')
                .find(|name| !name.is_empty())
                .unwrap_or("status");
            lines.extend(
                flags
                    .split('|')
                    .map(|flag| (format!("{subcommand} {flag} x"), tip)),
            );
        }
        for (line, tip) in lines {
            let told = outcome(&line).expect_err(&line);
            assert!(
                told.contains(tip) && told.matches("tip:").count() == 1,
                "{line}: {told}"
            );
        }
    }

    #[test]
    fn no_tip_offers_a_flag_that_the_subcommand_refuses_or_ignores() {
        for line in [
            "export --json",
            "token create a --json",
            "deploy --context prod",
            "token revoke a --host db",
            "init --port 9000",
            "cert create --ca x",
            "demo --port 9000",
        ] {
            let told = outcome(line).expect_err(line);
            assert!(!told.contains("tip: --"), "{line}: {told}");
        }
        for (line, flag) in [
            ("token list --user a", "--token-file"),
            ("token revoke a --user b", "--ssh"),
            ("ring plan leave a --json", "--output"),
        ] {
            let told = outcome(line).expect_err(line);
            let offered = told
                .split_once("tip: ")
                .and_then(|(_, tip)| tip.split(' ').next());
            assert_eq!(offered, Some(flag), "{line}: {told}");
        }
    }

    #[test]
    fn the_commands_of_the_tips_run_and_neither_delete_nor_change_the_ring() {
        let tips = SUBCOMMAND_TIPS
            .map(|(_, tip)| tip)
            .into_iter()
            .chain(FLAG_TIPS.map(|(.., tip)| tip));
        for command in tips.flat_map(|tip| tip.split('`').skip(1).step_by(2)) {
            let line = command
                .strip_prefix("ringmaster")
                .expect(command)
                .replace(['[', ']'], "");
            match outcome(&line) {
                Ok(ran) => assert!(
                    HARMLESS.contains(&&*ran)
                        || ["", "put", "renew", "lock", "jobs"].contains(&&*ran),
                    "{line}"
                ),
                Err(text) => assert!(
                    line.ends_with("--help") && !text.starts_with("error"),
                    "{line}: {text}"
                ),
            }
        }
    }

    #[test]
    fn only_a_slip_gets_a_similar_name_and_never_one_that_changes_something() {
        for line in [
            "rmove n",
            "remov n",
            "leav n",
            "adpt",
            "dell k",
            "putt k v",
            "drian n",
            "replica 5",
            "wipe",
            "list --read",
        ] {
            let told = outcome(line).expect_err(line);
            assert_eq!(told.contains("similar"), line == "list --read", "{told}");
        }
        for (line, meant) in [
            ("stats", "'status'"),
            ("histroy", "'history'"),
            ("logs --folow", "'--follow'"),
        ] {
            let told = outcome(line).expect_err(line);
            assert!(told.contains(meant), "{told}");
        }
    }
}
