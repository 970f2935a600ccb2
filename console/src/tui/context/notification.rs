//! The notification over a screen. It ends after some seconds, or earlier with its cause.

use ringmaster_ops::cluster::LinkState;

use super::{Context, Restriction};
use crate::tui::theme::Tone;

/// How long notifications stay.
const TOAST_MS: u64 = 4_000;
const TOAST_TROUBLE_MS: u64 = 8_000;
const TOAST_COMMAND_MS: u64 = 30_000;

/// A short notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Toast {
    pub tone: Tone,
    pub text: String,
    /// `None` if it reports what has happened, which stays true.
    pub cause: Option<Cause>,
    /// Console clock.
    pub since_ms: u64,
    pub until_ms: u64,
}

/// The state that a notification describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Link(LinkState),
    Refused(Restriction),
    /// A procedure runs, and a second `Q` quits all the same.
    QuitArmed,
    /// Ended by the answer.
    PlanningMerge,
    /// Ended by a plan or a preview without obstacles.
    Obstacle,
}

impl Context {
    pub fn notify(&mut self, tone: Tone, text: impl Into<String>) {
        let text = text.into();
        // a refusal arrives as text, among the other errors of an action
        let mut all = Restriction::ALL.into_iter();
        let refused = all.find(|r| self.refusal(*r).as_ref() == Some(&text));
        self.show(refused.map(Cause::Refused), tone, text);
    }

    pub fn notify_while(&mut self, cause: Cause, tone: Tone, text: impl Into<String>) {
        self.show(Some(cause), tone, text.into());
    }

    /// Stays long enough to type the command in another terminal.
    pub fn suggest_command(&mut self, text: impl Into<String>) {
        self.notify(Tone::Good, text);
        if let Some(toast) = &mut self.toast {
            toast.until_ms = self.now_ms + TOAST_COMMAND_MS;
        }
    }

    /// Shows why an action was refused.
    pub fn warn_on(&mut self, result: Result<(), String>) {
        if let Err(why) = result {
            self.notify(Tone::Warn, why);
        }
    }

    /// The notification, unless it has expired.
    pub fn notification(&self) -> Option<&Toast> {
        self.toast.as_ref().filter(|t| self.now_ms < t.until_ms)
    }

    /// Whether the notification with this cause is shown.
    pub fn notifies(&self, cause: Cause) -> bool {
        self.notification().is_some_and(|t| t.cause == Some(cause))
    }

    /// For a cause whose end the context does not show.
    pub fn end_notification(&mut self, cause: Cause) {
        self.toast.take_if(|toast| toast.cause == Some(cause));
    }

    /// The operator has moved on from the input that was refused.
    pub fn end_warning(&mut self) {
        self.toast
            .take_if(|toast| toast.tone == Tone::Warn && toast.cause.is_none());
    }

    pub fn drop_outdated_notification(&mut self) {
        let Some(toast) = &self.toast else {
            return;
        };
        let holds = match toast.cause {
            Some(Cause::Link(state)) => self.link.state == state,
            Some(Cause::Refused(restriction)) => self.refusal(restriction).is_some(),
            Some(Cause::QuitArmed) => self.running().is_some(),
            Some(Cause::PlanningMerge | Cause::Obstacle) | None => true,
        };
        if !holds || self.now_ms >= toast.until_ms {
            self.toast = None;
        }
    }

    fn show(&mut self, cause: Option<Cause>, tone: Tone, text: String) {
        let stay_ms = match tone {
            Tone::Quiet | Tone::Good | Tone::Busy => TOAST_MS,
            Tone::Warn | Tone::Bad => TOAST_TROUBLE_MS,
        };
        self.toast = Some(Toast {
            tone,
            text,
            cause,
            since_ms: self.now_ms,
            until_ms: self.now_ms + stay_ms,
        });
    }
}
