//! Which commands of a pipeline run together.

use bytes::Bytes;
use ringmaster_shared::version::Value;

use super::{ALL, NOW, port};
use crate::{Action, Following, Job, Pipeline, Session, Work};

/// `lines` are inline commands that end with semicolons.
fn jobs(first: &str, lines: &str) -> (Job, Vec<Following>) {
    let port = port();
    let words: Vec<_> = first
        .split(' ')
        .map(|w| Bytes::from(w.to_owned()))
        .collect();
    let mut session = Session::new(&port);
    let Action::Work(Work::Job(job)) = session.handle(&words, &mut true, ALL, NOW).1 else {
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
    assert_eq!((after, ran.len()), (Some(large.until(NOW + 1000)), 1));
}

fn pipeline(first: &str, lines: &str) -> Pipeline {
    let (first, following) = jobs(first, lines);
    let jobs = [first]
        .into_iter()
        .chain(following.into_iter().map(|f| f.job));
    Pipeline(jobs.map(|job| job.program).collect())
}
