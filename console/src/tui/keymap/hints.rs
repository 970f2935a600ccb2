//! The keys that the footer names in each state: only those that work there, most useful first.

use ringmaster_shared::member::Lifecycle;

use super::{Action, Hint, NodeAction};
use crate::tui::app::{App, ScreenId, ring_change};

/// The footer's hints: action, keys and description.
type Footer = &'static [(Action, &'static str, &'static str)];

const MOVE: (Action, &str, &str) = (Action::Down, "↑↓", "scroll");
const SELECT: (Action, &str, &str) = (Action::Down, "↑↓", "select");
const COMMAND: (Action, &str, &str) = (Action::Palette, ":", "command");
const BACK: (Action, &str, &str) = (Action::Back, "Esc", "back");

fn footer(screen: ScreenId) -> Footer {
    match screen {
        ScreenId::Overview | ScreenId::Members => &[
            SELECT,
            (Action::Enter, "Enter", "node"),
            (Action::Open(ScreenId::Log), "l", "log"),
            (Action::Search, "/", "filter"),
            (Action::Sort, "s", "sort"),
            (Action::Matrix, "w", "views"),
            COMMAND,
        ],
        ScreenId::Quorum => &[(Action::Right, "←↓↑→", "partition"), COMMAND],
        ScreenId::Ring => &[
            (Action::Right, "←→", "partition"),
            (Action::Search, "/", "find a key"),
            (Action::NextNode, "Tab", "node"),
            COMMAND,
        ],
        ScreenId::Data => &[
            SELECT,
            (Action::Enter, "Enter", "read"),
            (Action::Search, "/", "prefix"),
            (Action::EditKey, "e", "edit"),
            (Action::DeleteKey, "x", "delete"),
            (Action::PutKey, "p", "new"),
        ],
        ScreenId::Events => &[
            MOVE,
            (Action::Search, "/", "filter"),
            (Action::Sort, "s", "severity"),
        ],
        ScreenId::Log => &[
            MOVE,
            (Action::NextNode, "Tab", "next node"),
            (Action::Search, "/", "filter"),
            (Action::Sort, "s", "level"),
            BACK,
        ],
        ScreenId::Procedures => &[SELECT, (Action::Enter, "Enter", "preview"), BACK],
        ScreenId::Doctor => &[SELECT, (Action::Yank, "y", "copy the command"), BACK],
        ScreenId::Help => &[MOVE, BACK],
    }
}

const RUNNING: Footer = &[
    (Action::Cancel, "c", "cancel"),
    (Action::ToggleLog, "l", "log"),
    (Action::Back, "Esc", "leave it running"),
];
const ENDED: Footer = &[
    SELECT,
    (Action::Enter, "Enter", "preview"),
    (Action::ToggleLog, "l", "log"),
    BACK,
];
const LOG: Footer = &[MOVE, (Action::ToggleLog, "l", "steps"), BACK];
const BLOCKED: Footer = &[(Action::Enter, "Enter", "check again"), MOVE, BACK];
const PREVIEW: Footer = &[(Action::Enter, "Enter", "confirm"), MOVE, BACK];

const NODE: Footer = &[
    SELECT,
    (Action::Open(ScreenId::Log), "l", "log"),
    (Action::OnNode(NodeAction::Restart), "R", "restart"),
    (Action::OnNode(NodeAction::Drain), "D", "drain"),
    (Action::OnNode(NodeAction::TakeOut), "X", "take out"),
    BACK,
];
const DRAINED_NODE: Footer = &[
    SELECT,
    (Action::Open(ScreenId::Log), "l", "log"),
    (Action::OnNode(NodeAction::Drain), "D", "resume"),
    (Action::OnNode(NodeAction::Restart), "R", "restart"),
    (Action::OnNode(NodeAction::TakeOut), "X", "take out"),
    BACK,
];
const DOWN_NODE: Footer = &[
    SELECT,
    (Action::Open(ScreenId::Log), "l", "log"),
    (Action::OnNode(NodeAction::TakeOut), "X", "take out"),
    BACK,
];
const MATRIX: Footer = &[MOVE, (Action::Matrix, "w", "table"), BACK];

const MOMENT: Footer = &[
    (Action::InTime(-1), ",", "earlier"),
    (Action::InTime(1), ".", "later"),
    (Action::InTime(-12), "<", "by a minute"),
    (Action::Back, "Esc", "now"),
];

const CHOOSING: Footer = &[SELECT, (Action::Enter, "Enter", "plan"), BACK];
const PLAN: Footer = &[(Action::Enter, "Enter", "apply"), MOVE, BACK];
const PLAN_AGAIN: Footer = &[(Action::Enter, "Enter", "plan again"), MOVE, BACK];
const ELSEWHERE: Footer = &[
    (Action::Finish, "f", "finish it"),
    (Action::Cancel, "c", "abort it"),
    BACK,
];
const CHANGING: Footer = &[(Action::Cancel, "c", "cancel"), BACK];

/// What can be done with the node whose page is open.
fn of_node(app: &App) -> Footer {
    let selected = app.members.selected.as_ref();
    let member = selected.and_then(|id| app.shown().member(id));
    match member {
        Some(member) if !member.status.is_reachable() => DOWN_NODE,
        Some(member) if member.lifecycle == Lifecycle::Draining => DRAINED_NODE,
        _ => NODE,
    }
}

/// The footer's hints in the current state, most useful first.
pub fn hints(app: &App) -> Vec<Hint> {
    let hint = |keys, what| Hint { keys, what };
    if app.confirm.is_some() {
        return vec![hint("Enter", "confirm"), hint("Esc", "cancel")];
    }
    if app.prompt.is_some() {
        return vec![
            hint("Enter", "run"),
            hint("Tab", "complete"),
            hint("Esc", "cancel"),
        ];
    }
    let footer = match app.screen {
        ScreenId::Procedures if app.procedures.change.plan.is_some() => {
            if ring_change::can_apply_plan(app) {
                PLAN
            } else {
                PLAN_AGAIN
            }
        }
        ScreenId::Procedures if app.procedures.change.choosing.is_some() => CHOOSING,
        ScreenId::Procedures if app.procedures.preview.is_some() => {
            let preview = app.procedures.preview.as_ref();
            if preview.is_some_and(|p| p.blocked.is_empty()) {
                PREVIEW
            } else {
                BLOCKED
            }
        }
        ScreenId::Procedures if app.procedures.running().is_some() => RUNNING,
        ScreenId::Procedures if app.remote_restart().is_some() => ELSEWHERE,
        ScreenId::Procedures if app.procedures.change.is_running() => CHANGING,
        ScreenId::Procedures if app.procedures.is_log_open() => LOG,
        ScreenId::Procedures if app.procedures.latest().is_some() => ENDED,
        _ if app.shows_moment() && app.moment.is_some() => MOMENT,
        ScreenId::Members if app.members.matrix => MATRIX,
        ScreenId::Members if app.members.open.is_some() => of_node(app),
        screen => footer(screen),
    };
    footer
        .iter()
        .map(|(_, keys, what)| hint(keys, what))
        .collect()
}

/// Whether a dialog or plan is open, or a procedure runs.
pub fn is_busy(app: &App) -> bool {
    let state = &app.procedures;
    let open = state.change.plan.is_some()
        || state.change.choosing.is_some()
        || state.preview.is_some()
        || state.change.is_running()
        || app.remote_restart().is_some()
        || state.running().is_some();
    app.confirm.is_some() || (app.screen == ScreenId::Procedures && open)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tui::keymap::BINDINGS;

    #[test]
    fn the_footer_names_only_keys_that_work_there() {
        let procedures = [
            (ScreenId::Overview, MOMENT),
            (ScreenId::Members, MATRIX),
            (ScreenId::Members, NODE),
            (ScreenId::Members, DRAINED_NODE),
            (ScreenId::Members, DOWN_NODE),
            (ScreenId::Procedures, RUNNING),
            (ScreenId::Procedures, PREVIEW),
            (ScreenId::Procedures, CHOOSING),
            (ScreenId::Procedures, PLAN),
            (ScreenId::Procedures, PLAN_AGAIN),
            (ScreenId::Procedures, CHANGING),
        ];
        let screens = ScreenId::ALL.map(|s| (s, footer(s)));
        for (screen, footer) in screens.into_iter().chain(procedures) {
            assert!(!footer.is_empty(), "{screen:?}");
            for (action, keys, _) in footer {
                let mut here = BINDINGS.iter().filter(|b| b.scope.holds(screen));
                let bound = here.any(|b| {
                    let arrows = keys.chars().all(|c| "←↓↑→".contains(c));
                    b.action == *action && (arrows || b.hint.keys.contains(keys))
                });
                assert!(bound, "{keys} on {screen:?}");
            }
        }
    }
}
