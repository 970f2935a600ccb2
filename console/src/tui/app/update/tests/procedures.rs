//! Restarts: previews, confirmations, taking over and quitting.

use ringmaster_ops::doctor::diagnose;

use super::*;

#[test]
fn a_console_that_runs_a_restart_is_not_suspended() {
    let ctrl_z = || {
        let key = KeyEvent::new(KeyCode::Char('z'), KeyModifiers::CONTROL);
        Msg::Key(key)
    };
    let mut app = app();
    assert_eq!(update(&mut app, ctrl_z()), [Effect::Suspend]);
    app.ctx.progress = fixture::clean_restart().ctx.progress;
    assert_eq!(update(&mut app, ctrl_z()), []);
    assert!(toast(&app).contains("clean restart"), "{}", toast(&app));
    let running = app.ctx.progress.as_mut().expect("one");
    running.outcome = Some(Ok("done".to_owned()));
    assert_eq!(update(&mut app, ctrl_z()), [Effect::Suspend]);
}

#[test]
fn the_first_key_moves_from_the_marked_row() {
    for (key, want) in [
        (KeyCode::Down, "node-2"),
        (KeyCode::Up, "node-1"),
        (KeyCode::End, "node-3"),
    ] {
        let mut app = app();
        assert!(app.table.selected.is_none());
        press(&mut app, key);
        let selected = app.table.selected.as_ref().map(NodeId::as_str);
        assert_eq!(selected, Some(want), "{key:?}");
    }
}

#[test]
fn a_blocked_preview_is_refreshed_before_the_confirmation() {
    let mut app = app();
    app.screen = ScreenId::Procedures;
    let blocked = vec!["node-3 must answer first".to_owned()];
    let kind = ProcedureKind::CleanRestart;
    app.screens.procedures.preview = Some(ringmaster_ops::operations::progress::Preview {
        job: Job::begin(kind),
        blocked,
        ..plan(&app)
    });
    press(&mut app, KeyCode::Enter);
    assert!(app.confirm.is_none());
    let shown = app.screens.procedures.preview.as_ref().expect("a plan");
    assert_eq!(shown.blocked, Vec::<String>::new());
    press(&mut app, KeyCode::Enter);
    let asked = app.confirm.as_ref().expect("a question");
    assert_eq!(asked.expected, "clean restart");
}

/// A confirmation of a rolling restart, open and not answered.
fn asked() -> App {
    let mut app = app();
    app.screen = ScreenId::Procedures;
    app.screens.procedures.preview = Some(plan(&app));
    press(&mut app, KeyCode::Enter);
    assert!(app.confirm.is_some(), "{}", toast(&app));
    app
}

#[test]
fn a_confirmation_keeps_the_nodes_it_was_opened_for() {
    let mut app = asked();
    let Some(ConfirmAction::Procedure { targets, .. }) = app.confirm.as_ref().map(|c| &c.action)
    else {
        panic!("no procedure");
    };
    let names: Vec<&str> = targets.iter().map(|t| t.id.as_str()).collect();
    assert_eq!(names, ["node-1", "node-2", "node-3"]);
    let report = without_first(&app);
    update(&mut app, Msg::Report(report));
    let effects = typed(&mut app, "rolling restart\n");
    assert_eq!(effects, [], "the cluster is not the one that was confirmed");
    assert!(app.confirm.as_ref().is_some_and(|c| c.error.is_some()));
}

#[test]
fn a_stale_confirmation_starts_nothing() {
    let mut app = asked();
    later(&mut app, 60_000);
    assert_eq!(typed(&mut app, "rolling restart\n"), []);
    let error = app.confirm.as_ref().and_then(|c| c.error.clone());
    assert!(error.is_some_and(|e| e.contains("old")));
}

#[test]
fn another_consoles_restart_is_taken_over_after_typing() {
    for (key, words) in [("f", "finish"), ("c", "abort")] {
        let mut app = fixture::restart_elsewhere();
        assert_eq!(typed(&mut app, key), []);
        let asked = app.confirm.as_ref().expect("a question");
        assert_eq!(asked.expected, "clean restart");
        assert!(asked.title.to_lowercase().starts_with(words));
        let answer = "clean restart\n".to_owned();
        let ended = {
            let mut app = app.clone();
            for node in app.cluster.nodes.values_mut() {
                node.status.as_mut().expect("known").value.node.procedure = None;
            }
            let viewer = app.cluster.status.as_mut().expect("known");
            viewer.value.node.procedure = None;
            typed(&mut app, &answer)
        };
        assert_eq!(ended, [], "there is nothing left to take over");
        let effects = typed(&mut app, &answer);
        let [Effect::Procedure(ProcedureCommand::Start(job, targets))] = &effects[..] else {
            panic!("{effects:?}");
        };
        assert_eq!(matches!(job, Job::Abort(_)), key == "c", "{job:?}");
        assert_eq!(targets.len(), 3);
    }
    let mut own = fixture::clean_restart();
    let cancel = Effect::Procedure(ProcedureCommand::Cancel);
    assert_eq!(typed(&mut own, "c"), [cancel], "this console runs it");
}

#[test]
fn quitting_during_a_procedure_takes_two_presses() {
    let mut app = app();
    let progress = Progress {
        title: ProcedureKind::CleanRestart.title(),
        procedure: None,
        nodes: vec![],
        started_utc: app.utc,
        ended_utc: None,
        steps: vec![],
        lanes: None,
        waiting_for: None,
        writes_refused_ms: 0,
        writes_refused_utc: None,
        writes_still_refused: false,
        merged: None,
        longest_wait_ms: None,
        outcome: None,
        log: vec![],
        log_dropped: 0,
        was_refused: false,
    };
    update(&mut app, Msg::Progress(Box::new(progress.clone())));
    assert_eq!(typed(&mut app, "Q"), []);
    later(&mut app, 10_000);
    update(&mut app, Msg::Second);
    assert_eq!(typed(&mut app, "Q"), [], "the first press has expired");
    assert_eq!(typed(&mut app, "Q"), [Effect::Quit]);
    app.screen = ScreenId::Procedures;
    let cancel = Effect::Procedure(ProcedureCommand::Cancel);
    assert_eq!(typed(&mut app, "c"), [cancel]);
    let outcome = Some(Ok("all well".to_owned()));
    update(
        &mut app,
        Msg::Progress(Box::new(Progress {
            outcome,
            ..progress
        })),
    );
    assert_eq!(typed(&mut app, "Q"), [Effect::Quit]);
}

#[test]
fn the_doctor_proposes_no_takeover_of_an_own_restart() {
    let findings = |app: &App| diagnose(&app.cluster, &app.link, app.now_ms, app.utc);
    let mut app = fixture::clean_restart();
    assert_eq!(findings(&app)[0].operations().count(), 2, "finish or abort");
    let running = app.cluster.procedure_under_way(app.now_ms);
    let mut progress = Progress {
        procedure: running.map(|running| running.procedure.id),
        ..app.ctx.progress.clone().expect("one runs")
    };
    update(&mut app, Msg::Progress(Box::new(progress.clone())));
    let own = &findings(&app)[0];
    assert_eq!(own.title, "Clean restart by this console is under way");
    assert!(own.commands().is_empty(), "{own:?}");

    progress.outcome = Some(Ok("done".to_owned()));
    let effects = update(&mut app, Msg::Progress(Box::new(progress)));
    assert_eq!(effects, [Effect::RetryNow], "the statuses are outdated");
    assert!(findings(&app).iter().all(|f| f.title != own.title));
}

/// An answer that was on its way when the restart ended still names it.
#[test]
fn an_own_restart_that_ended_is_not_taken_for_another_consoles() {
    let mut app = fixture::clean_restart();
    let own = |app: &App| {
        let status = app.cluster.nodes.values().find_map(|n| n.status.as_ref());
        let procedure = status.and_then(|s| s.value.node.procedure.as_ref());
        procedure.map(|p| p.procedure.id.clone())
    };
    let progress = Progress {
        procedure: own(&app),
        outcome: Some(Ok("done".to_owned())),
        ..app.ctx.progress.clone().expect("one runs")
    };
    assert!(progress.procedure.is_some());
    update(&mut app, Msg::Progress(Box::new(progress)));
    assert!(own(&app).is_some(), "the nodes still report it");
    assert_eq!(app.remote_restart(), None);
    app.cluster.ended_procedure = Some("another".to_owned());
    assert!(app.remote_restart().is_some());
}
