//! A person sees local times that can be pasted, and a pipe gets the same text in every zone.

use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, flags, ringmaster_with, succeeds},
    dashboard::{is_well, quits},
    pty::Terminal,
    wait::GENEROUS,
};

use super::history::{cluster, words};

/// Without summer time, so that its offset is known.
const ZONE: (&str, &str) = ("TZ", "<-05>5");

/// The subcommands whose tables have times.
const TABLES: [&str; 6] = [
    "history c:k --diff",
    "revert c:k --dry-run",
    "events",
    "logs node-1",
    "top --once",
    "list --locks",
];

/// The cluster has a change, a refused request and a lock.
async fn prepared() -> (Cluster, Vec<String>) {
    let cluster = cluster().await;
    let all = endpoints(&cluster);
    let lock = r#"{"holder":"h","pid":1,"command":"c","since":"2026-01-05T10:30:00.5Z","id":"9f86d081884c7d65"}"#;
    for line in ["put c:k 1", "put c:k 2", &format!("put lock:job {lock}")] {
        succeeds(&all, &words(line)).await;
    }
    let invalid = format!("http://{}/api/v1/data/k?consistency=none", all[0]);
    let refused = test_support::client::http().get(invalid).send().await;
    assert_eq!(refused.expect("a response").status(), 400);
    (cluster, all)
}

/// The words that have a time of day.
fn times(text: &str) -> Vec<&str> {
    let is_time = |word: &&str| {
        let (before, after) = word.split_once(':').unwrap_or_default();
        let hours = before.rsplit('T').next().unwrap_or_default();
        let is_numeric = |c: char| c.is_ascii_digit() || "T:.+-Z".contains(c);
        hours.len() == 2 && after.len() >= 2 && word.chars().all(is_numeric)
    };
    let words = text.split(|c: char| c.is_whitespace() || ",;│─".contains(c));
    words.filter(is_time).collect()
}

fn on_terminal(all: &[String], line: &str) -> String {
    let arguments = [flags(all), words(line)].concat();
    let mut terminal = Terminal::spawn_with(&binaries().ringmaster, &arguments, &[ZONE], 200, 250);
    let code = terminal.wait_exit(GENEROUS);
    let text = String::from_utf8_lossy(&terminal.raw()).into_owned();
    assert_eq!(code, Some(0), "{line}: {text}");
    text
}

#[tokio::test]
async fn pipes_and_json_have_the_same_times_in_every_zone() {
    let (_cluster, all) = prepared().await;
    for line in TABLES {
        let mut outputs = Vec::new();
        for zone in ["UTC0", ZONE.1, "<+0530>-5:30"] {
            let ended = ringmaster_with(&all, &words(line), &[("TZ", zone)]).await;
            outputs.push(ended.out + &ended.err);
        }
        // later runs may have further lines
        let first = times(&outputs[0]);
        assert!(!first.is_empty(), "{line}: {}", outputs[0]);
        for later in &outputs[1..] {
            let is_kept = first.iter().all(|time| later.contains(time));
            assert!(is_kept, "{line}: {} and {later}", outputs[0]);
        }
        let json = on_terminal(&all, &format!("{line} --output=json"));
        assert!(!json.contains("-05:00"), "{line}: {json}");
    }
}

#[tokio::test]
async fn tables_on_a_terminal_have_local_times_that_every_option_takes() {
    let (_cluster, all) = prepared().await;
    for line in TABLES {
        let text = on_terminal(&all, line);
        let found = times(&text);
        let is_local = |time: &&str| time.ends_with("-05") || time.ends_with("-05:00");
        assert!(!found.is_empty(), "{line}: {text}");
        assert!(found.iter().all(is_local), "{line}: {found:?}");
        for option in ["events --since", "logs --since", "history c:k --until"] {
            let ended = succeeds(&all, &[words(option), vec![found[0]]].concat()).await;
            assert!(!ended.err.contains("is read as"), "{option}: {ended:?}");
        }
    }

    let history = on_terminal(&all, "history c:k");
    let second = times(&history)[0];
    succeeds(&all, &words(&format!("revert c:k --before {second} --yes"))).await;
    assert_eq!(succeeds(&all, &words("get c:k")).await.out, "1\n");

    let minute = &second["2027-01-04T".len()..][.."10:47".len()];
    let line = format!("history c:k --since {minute}");
    let ended = ringmaster_with(&all, &words(&line), &[ZONE]).await;
    let reading = format!("{minute} is read as {}:00-05:00", &second[..16]);
    assert!(ended.err.contains(&reading), "{ended:?}");
    assert!(ended.out.contains("changed"), "{ended:?}");
}

#[tokio::test]
async fn the_dashboard_and_its_subcommands_have_local_times() {
    let (_cluster, all) = prepared().await;
    let mut console = Terminal::spawn_with(&binaries().ringmaster, &flags(&all), &[ZONE], 24, 80);
    console.wait_for("a connection", GENEROUS, |screen| is_well(screen, 3));
    for (keys, shown) in [
        (":events\r", "Events"),
        ("1l", "request failed"),
        (":history c:k\r", "complete since"),
        (":revert c:k\r", "undo the change"),
    ] {
        console.press(keys);
        let screen = console.wait_for(keys, GENEROUS, |screen| {
            screen.contains(shown) && !times(screen).is_empty()
        });
        let is_local = |time: &&str| time.ends_with("-05") || time.ends_with("-05:00");
        assert!(times(&screen).iter().all(is_local), "{screen}");
    }
    console.press_until("\x1b", "the plan is closed", GENEROUS, |screen| {
        !screen.contains("undo the change")
    });
    quits(&mut console);
}
