//! The steps of a finding as a screen shows them: each command carries its machine.

use ratatui::text::{Line, Span};
use ringmaster_ops::{
    doctor::{
        Finding,
        fix::{Fix, Machine, Operation},
    },
    format,
};
use ringmaster_shared::event::Severity;

use crate::tui::{
    theme::{Theme, Tone},
    view::View,
};

/// The glyph and tone of a finding. A mere hint is neither well nor trouble.
pub fn mark(view: &View, finding: &Finding) -> (&'static str, Tone) {
    let tone = match finding.marked_as() {
        Severity::Error => Tone::Bad,
        Severity::Warning => Tone::Warn,
        Severity::Info if finding.is_passing() => Tone::Busy,
        Severity::Info => Tone::Quiet,
    };
    (view.theme.glyph(tone), tone)
}

pub enum Step {
    Advice(String),
    Run(Command),
}

pub struct Command {
    /// `10.0.0.3 $ `
    prompt: String,
    pub line: String,
    /// `None` for a command of another program.
    pub operation: Option<Operation>,
    /// It is one of the first commands, or the first on a further machine.
    pub is_main: bool,
}

#[derive(Default)]
pub struct Steps {
    pub proposed: Vec<Step>,
    /// With its heading: `If it will not come back`.
    pub last_resort: Option<(String, Vec<Step>)>,
}

impl Step {
    pub fn advice(&self) -> Option<&str> {
        match self {
            Self::Advice(text) => Some(text),
            Self::Run(_) => None,
        }
    }
}

impl Steps {
    pub fn of(finding: &Finding) -> Self {
        let machines = finding.fix.iter().filter_map(|fix| match fix {
            Fix::OnMachine(machine, _) => Some(machine),
            _ => None,
        });
        let machines: Vec<&Machine> = machines.collect();
        let has_several = machines.windows(2).any(|pair| pair[0] != pair[1]);
        let mut steps = Self::default();
        let opens_bare = matches!(
            finding.fix.first(),
            Some(Fix::Shell(_) | Fix::OnMachine(..))
        );
        let opening = finding.brief.last().filter(|_| opens_bare);
        steps.proposed.extend(opening.cloned().map(Step::Advice));
        let (mut machine, mut is_main, mut has_command) = (None, true, false);
        for fix in &finding.fix {
            let step = match fix {
                // the prompt says as much
                Fix::OnMachine(next, rest) if rest == ":" => {
                    (machine, is_main) = (Some(next), steps.last_resort.is_none());
                    continue;
                }
                Fix::LastResort(text) if steps.last_resort.is_none() => {
                    let (heading, rest) = text.split_once(", ").unwrap_or(("Last resort", text));
                    steps.last_resort = Some((heading.to_owned(), Vec::new()));
                    Step::Advice(format::capitalised(rest))
                }
                _ => match fix.command() {
                    None => Step::Advice(fix.to_string()),
                    Some(line) => Step::Run(Command {
                        prompt: prompt(machine.filter(|_| fix.operation().is_none()), has_several),
                        line,
                        operation: fix.operation().cloned(),
                        is_main,
                    }),
                },
            };
            match fix {
                Fix::Shell(_) | Fix::Run(..) => has_command = true,
                Fix::OnMachine(next, _) => (machine, is_main) = (Some(next), !has_command),
                Fix::StillThere(_) => is_main = false,
                Fix::Advice(_) | Fix::Afterwards(..) | Fix::NotYet(..) => {
                    (machine, is_main) = (None, !has_command);
                }
                Fix::LastResort(_) => (machine, is_main, has_command) = (None, false, true),
            }
            match &mut steps.last_resort {
                Some((_, last)) => last.push(step),
                None => steps.proposed.push(step),
            }
        }
        steps
    }

    /// In their order, with those of the last resort.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        let last = self.last_resort.iter().flat_map(|(_, steps)| steps);
        self.proposed
            .iter()
            .chain(last)
            .filter_map(|step| match step {
                Step::Run(command) => Some(command),
                Step::Advice(_) => None,
            })
    }
}

/// The node is named where the host does not tell it from the others at a glance.
fn prompt(machine: Option<&Machine>, has_several: bool) -> String {
    let Some(Machine { node, host }) = machine else {
        return "$ ".to_owned();
    };
    format::printable(&match host {
        Some(host) if has_several => format!("{node}  {host} $ "),
        Some(host) => format!("{host} $ "),
        None => format!("{node} $ "),
    })
}

impl Command {
    /// Broken before its flags. If it has too many lines, its end is cut.
    pub fn lines(&self, theme: &Theme, width: usize, height: usize) -> Vec<Line<'static>> {
        let whole = format!("{}{}", self.prompt, format::printable(&self.line));
        let parts = format::wrap_command(&whole, width);
        let mut parts: Vec<String> = parts
            .iter()
            .flat_map(|part| format::fold(part, width))
            .collect();
        if parts.len() > height {
            let rest = parts.split_off(height.saturating_sub(1));
            let rest = rest.concat().replace(" \\  ", " ");
            let rest = rest.replace("/\\", "/").replace("=\\", "=");
            parts.push(format::truncate(&rest, width, "…"));
        }
        let line = |(at, part): (usize, &String)| match part
            .strip_prefix(&self.prompt)
            .filter(|_| at == 0)
        {
            Some(rest) => Line::from(vec![
                Span::styled(self.prompt.clone(), theme.quiet()),
                Span::styled(rest.to_owned(), theme.bold()),
            ]),
            None => Span::styled(part.clone(), theme.bold()).into(),
        };
        parts.iter().enumerate().map(line).collect()
    }
}
