//! Which commands of a pipeline run together.

use bytes::Bytes;
use ringmaster_shared::version::Value;

use super::{ALL, NOW, port};
use crate::{Action, Following, Job, Pipeline, Session, Work, next_runs};

/// `lines` are inline commands that end with semicolons.
fn jobs(first: &str, lines: &str) -> (Job, Vec<Following>) {
    let port = port();
    let words: Vec<_> = first
        .split(' ')
        .map(|w| Bytes::from(w.to_owned()))
        .collect();
    let mut session = Session::new(&port);
    let Action::Work(Work::Job(job)) = session.handle(&words, &mut true, ALL).1 else {
        panic!("{first}")
    };
    let following = session.following_updates(&job, lines.replace(';', "\n").as_bytes());
    (job, following)
}

#[test]
fn only_the_next_updates_of_the_same_key_follow() {
    let many = "INCR k;".repeat(40);
    for (first, lines, count) in [
        ("INCR k", "PEXPIRE k 5;EVAL 'return 1' 1 k;SET k 1 NX;", 3),
        ("INCR k", "INCR k;INCR j;INCR k;", 1),
        ("INCR k", "INCR k;INCR k", 1),
        ("INCR k", &many, 31),
        // a full disk would refuse these with the update
        ("INCR k", "GET k;INCR k;", 0),
        ("INCR k", "DEL k;INCR k;", 0),
        ("DEL k", "INCR k;", 0),
        // these change the session, or get their own error
        ("INCR k", "SELECT 0;INCR k;", 0),
        ("INCR k", "WATCH k;INCR k;", 0),
        ("INCR k", "MULTI;INCR k;", 0),
        ("INCR k", "AUTH k;INCR k;", 0),
        ("INCR k", "INCRBY k x;INCR k;", 0),
        ("INCR k", "EVALSHA 00 1 k;INCR k;", 0),
        ("INCR k", "INCR 'k;INCR k;", 0),
    ] {
        let lengths = lines.split_inclusive(';').take(count).map(str::len);
        let found = jobs(first, lines).1.into_iter().map(|f| f.length);
        assert!(found.eq(lengths), "{lines}");
    }
}

#[test]
fn commands_overlap_until_one_may_remove_a_value_or_must_run_alone() {
    let harmless =
        "GET a;SET b 1 EX 5;SET c 1 NX;INCR d;EXPIRE e 1;PERSIST e;HSET f x 1;ZADD g 1 x;";
    assert_eq!(overlapping(harmless).len(), 8);
    assert_eq!(overlapping(&"GET j;".repeat(40)).len(), 32);
    let removing = [
        "DEL j",
        "UNLINK j",
        "GETDEL j",
        "EXPIRE j 0",
        "PEXPIRE j -1",
        "EXPIREAT j 1",
        "GETEX j PXAT 1",
        "SET j 1 EXAT 1",
        "HDEL j x",
        "ZREM j x",
        "ZREMRANGEBYRANK j 0 1",
        "EVAL 'return 1' 1 j",
    ];
    let alone = [
        "MGET a b",
        "MSET a 1 b 2",
        "RENAME a b",
        "SCAN 0",
        "SELECT 1",
        "WATCH a",
        "MULTI",
        "AUTH x",
        "PING",
    ];
    for command in removing.into_iter().chain(alone) {
        assert_eq!(
            overlapping(&format!("GET a;{command};GET b;")).len(),
            1,
            "{command}"
        );
    }
}

#[test]
fn each_key_has_one_run_at_a_time() {
    let all = overlapping("INCR a;GET b;EXPIRE a 5;INCR b;GET a;INCR a;SET c 1;SET c 2;");
    let runs = next_runs(all.iter().map(|request| &request.job).enumerate());
    assert_eq!(runs, [vec![0, 2], vec![1], vec![6]]);
}

fn overlapping(lines: &str) -> Vec<Following> {
    let (port, input) = (port(), lines.replace(';', "\n"));
    let mut session = Session::new(&port);
    session.handle(&[Bytes::from("PING")], &mut true, ALL);
    session.overlapping(input.as_bytes(), 32)
}

#[test]
fn a_large_value_reply_or_string_runs_alone() {
    let doubled = format!("local a = 'x' {}", "a = a .. a ".repeat(15));
    let script =
        |end| format!("INCR k;EVAL \"redis.call('incr', KEYS[1]) {doubled} {end}\" 1 k;INCR k;");
    let counts_to_two = Some(&b"\"2\""[..]);
    for (lines, replies, value) in [
        ("INCR k;INCRBY k 0;".to_owned(), 3, counts_to_two),
        (script("return 1"), 2, counts_to_two),
        (script("return a"), 2, counts_to_two),
    ] {
        let (after, _, ran) = pipeline("INCR k", &lines).run(None, NOW);
        assert_eq!(ran.len(), replies, "{lines}");
        assert_eq!(after.as_ref().map(|after| &after.bytes()[..]), value);
    }
    let large = Value::Raw(vec![0; 20_000].into());
    let (after, _, ran) = pipeline("EXPIRE k 1", "SET k 1 XX;").run(Some(&large), NOW);
    assert_eq!((after, ran.len()), (Some(large.until(NOW.ms + 1000)), 1));
}

fn pipeline(first: &str, lines: &str) -> Pipeline {
    let (first, following) = jobs(first, lines);
    let jobs = [first]
        .into_iter()
        .chain(following.into_iter().map(|f| f.job));
    Pipeline(jobs.map(|job| job.program).collect())
}
