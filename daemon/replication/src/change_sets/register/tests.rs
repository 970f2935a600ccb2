use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use ringd_base::failpoints::while_broken;

use super::*;

fn claim(register: &Register, id: &str, prefix: &str) -> Claim {
    Claim {
        id: id.to_owned(),
        prefix: prefix.to_owned(),
        scope: prefix.find('/').map_or(0, |at| at + 1),
        began_after: register.number,
    }
}

fn commit(register: &mut Register, claim: &Claim) -> Standing {
    register.commit(claim, &Manifest::default(), 0)
}

fn deploy(register: &mut Register, prefix: &str) {
    let claim = claim(register, "deploy", prefix);
    assert_eq!(commit(register, &claim), Standing::Applying);
    assert!(register.end("deploy"));
}

#[test]
fn a_commit_closes_the_open_change_sets_that_overlap_it() {
    for (other, standing) in [
        ("a/b/", Standing::Closed),
        ("a/", Standing::Closed),
        ("a/b/c/", Standing::Closed),
        ("", Standing::Closed),
        ("a/c/", Standing::Applying),
    ] {
        let mut register = Register::default();
        let own = claim(&register, "own", "a/b/");
        deploy(&mut register, other);
        assert_eq!(commit(&mut register, &own), standing, "{other}");
    }
}

#[test]
fn a_change_set_commits_once() {
    let mut register = Register::default();
    let own = claim(&register, "own", "a/");
    commit(&mut register, &own);
    let committed = register.clone();
    assert_eq!(commit(&mut register, &own), Standing::Applying);
    assert_eq!(register, committed);
    assert!(register.end("own") && !register.end("own"));
    assert_eq!(commit(&mut register, &own), Standing::Closed);
}

#[test]
fn an_abort_closes_only_its_own_change_set() {
    let mut register = Register::default();
    let (own, other) = (
        claim(&register, "own", "a/"),
        claim(&register, "other", "a/"),
    );
    register.abort(&own, 0);
    assert_eq!(commit(&mut register, &own), Standing::Closed);
    assert_eq!(register.commits_after(0, "").count(), 0);
    assert_eq!(commit(&mut register, &other), Standing::Applying);
}

#[test]
fn a_flood_stays_small_and_within_the_permission_of_its_token() {
    let flood = || {
        let mut register = Register::default();
        let bystander = claim(&register, "bystander", "services/");
        for n in 0..3000 {
            deploy(&mut register, &format!("config/{n}/"));
            let aborted = claim(&register, "aborted", &format!("config/x{n}/"));
            register.abort(&aborted, 0);
        }
        let stall = |n: usize| {
            let stalled = claim(&register, &format!("stalled{n}"), &format!("config/s{n}/"));
            commit(&mut register, &stalled)
        };
        assert!((0..120).map(stall).any(|is| is == Standing::Open));
        assert_eq!(register.commits_after(0, "services/").count(), 0);
        assert_eq!(commit(&mut register, &bystander), Standing::Applying);
        serde_json::to_vec(&register).expect("JSON").len()
    };
    assert!(flood() < 120_000, "{}", flood());
    assert!(while_broken("set-fold", flood) > 150_000);
}

#[test]
fn recent_deploys_of_hundreds_of_prefixes_meet_no_other_prefix() {
    let mut register = Register::default();
    let slow = claim(&register, "slow", "config/slow/");
    for n in 0..500 {
        deploy(&mut register, &format!("config/production/service-{n}/"));
    }
    assert_eq!(register.commits_after(0, "config/read/").count(), 0);
    let hours_later = 2 * OPEN_FOR.as_millis() as u64;
    let standing = register.commit(&slow, &Manifest::default(), hours_later);
    assert_eq!(standing, Standing::Applying);
    assert!(serde_json::to_vec(&register).expect("JSON").len() < 2 * SCOPE_BYTES);
}

/// Compared with a log that forgets nothing.
#[test]
fn no_commit_and_no_abort_is_ever_forgotten() {
    for seed in 0..20 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (mut register, mut open, mut applying) =
            (Register::default(), Vec::new(), Vec::<String>::new());
        let (mut commits, mut aborted) = (Vec::<(u64, String)>::new(), Vec::new());
        for n in 0..600 {
            let long = "x".repeat(rng.random_range(0..3) * 400);
            let folders = ["a/", "b/"].choose(rng).expect("not empty");
            let prefix = format!(
                "{folders}{}{long}",
                &"123"[rng.random_range(0..3)..rng.random_range(2..=3)]
            );
            if register.is_idle(&prefix) {
                open.push(claim(&register, &n.to_string(), &prefix));
            }
            let Some(some) = open[open.len().saturating_sub(20)..].choose(rng) else {
                continue;
            };
            let must_be_closed = aborted.contains(&some.id)
                || commits.iter().any(|(number, prefix)| {
                    *number > some.began_after && overlap(prefix, &some.prefix)
                });
            if register.standing(some) == Standing::Open {
                assert!(!must_be_closed, "seed {seed}");
                if rng.random_ratio(1, 4) {
                    register.abort(some, n * 60_000);
                    aborted.push(some.id.clone());
                } else if register.commit(some, &Manifest::default(), rng.random_range(0..100))
                    == Standing::Applying
                {
                    commits.push((register.number, some.prefix.clone()));
                    applying.push(some.id.clone());
                }
            }
            applying.retain(|id| rng.random_ratio(1, 2) || !register.end(id));
        }
        assert!(commits.len() > 20 && aborted.len() > 5, "seed {seed}");
    }
}

#[test]
fn its_stored_form_stays_readable() {
    let text = r#"{"number":3,"entries":[{"number":1,"prefix":"a/","scope":0,"state":"ended"},{"number":2,"prefix":"b/","scope":2,"state":{"aborted":"x"}},{"number":3,"prefix":"c/","scope":0,"state":{"applying":{"id":"y","manifest":{"parts":2,"keys":300,"bytes":9,"puts":{"start":0,"end":2},"deletes":{"start":0,"end":0}}}}}]}"#;
    let register: Register = serde_json::from_str(text).expect("valid");
    assert_eq!(serde_json::to_string(&register).expect("JSON"), text);
    assert!(register.is_idle("a/") && !register.is_idle("c/d"));
}
