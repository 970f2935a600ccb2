use super::*;
use crate::lifecycle::fixtures::{check, ticket};

fn given(command: Command) -> Input {
    let situation = Situation {
        check: Some(check()),
        ..Situation::default()
    };
    Input::Command(command, Box::new(situation))
}

fn after(inputs: &[&Input]) -> State {
    let mut state = State::Running;
    for input in inputs {
        state.on((*input).clone()).expect("accepted");
    }
    state
}

#[test]
fn orders_during_the_shutdown_are_combined() {
    let stop = Input::Order(Order::Stop { why: "s".into() });
    let fail = Input::Order(Order::Fail(Failure::Failed("f".into())));
    let adopt = Some(vec!["s:1".to_owned()]);
    let merge = Input::Order(Order::Restart {
        why: "m".into(),
        adopt: adopt.clone(),
    });
    let restart = Input::Order(Order::Restart {
        why: "r".into(),
        adopt: None,
    });
    let standby = given(Command::Standby(ticket(1)));
    for first in [&restart, &merge, &standby] {
        for last in [&stop, &fail] {
            assert_eq!(after(&[first, last]), after(&[last]));
            for later in [&stop, &fail, &restart, &merge] {
                assert_eq!(after(&[last, later]), after(&[last]), "it is final");
            }
        }
    }
    for inputs in [[&standby, &merge, &restart], [&standby, &restart, &merge]] {
        let State::Stopping(Cause::Restart(next)) = after(&inputs) else {
            panic!("it restarts");
        };
        assert_eq!((&next.standby, &next.adopt), (&Some(ticket(1)), &adopt));
        assert_eq!(next.approval, None, "it was not for a merge");
    }
}

#[test]
fn a_timeout_of_an_extended_standby_changes_nothing() {
    let mut state = State::new(Some(ticket(1)), false);
    assert_eq!(
        state.on(given(Command::Standby(ticket(2)))),
        Ok(Effect::None)
    );
    assert_eq!(
        state.on(given(Command::Timeout(ticket(1)))),
        Ok(Effect::None)
    );
    let start = Effect::Start {
        seeds: None,
        unapplied: None,
    };
    assert_eq!(state.on(given(Command::Timeout(ticket(2)))), Ok(start));
}
