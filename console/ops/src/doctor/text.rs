//! The report of `ringmaster doctor`: what clients notice, the causes with their steps, and then everything else.
//!
//! No command appears twice, and only a step that cures has the mark `do` or `run`.

use ringmaster_shared::{event::Severity, id::NodeId};

use super::{
    finding::Finding,
    fix::Fix,
    order::{in_order, machine_of, steps},
};
use crate::format;

/// The marks of advice, and of commands.
type Marks = [&'static str; 2];
const CURE: Marks = ["do", "run"];
const LAST_RESORT: Marks = ["", "$"];

/// `impact` is the sentence of [`impact`](super::impact::impact).
pub fn report(impact: String, findings: &[Finding]) -> Vec<String> {
    let ordered = in_order(findings);
    let (causes, consequences) =
        ordered.split_at(ordered.partition_point(|f| f.consequence_of.is_none()));
    let problems = causes
        .iter()
        .filter(|f| f.severity > Severity::Info)
        .count();
    let mut text = Text::default();
    text.lines.extend([impact, String::new()]);
    for cause in causes {
        text.lines.push(headline(cause));
        text.add_steps(&cause.fix[..cause.proposed().count()], CURE);
    }
    text.section("Consequences:", |text| {
        text.lines.extend(consequences.iter().map(headline));
    });
    text.section("Last resort, only if the steps above fail:", |text| {
        for finding in &ordered {
            let last = &finding.fix[finding.proposed().count()..];
            if !last.is_empty() && (problems > 1 || causes.first() != Some(finding)) {
                text.add("for", &finding.title);
            }
            text.add_steps(last, LAST_RESORT);
        }
    });
    text.section("Details:", |text| {
        // beside a problem, a note without evidence needs only its title and its steps
        let is_explained =
            |f: &&Finding| problems == 0 || f.severity > Severity::Info || !f.evidence.is_empty();
        for cause in causes.iter().filter(is_explained) {
            let code = if causes.len() > 1 {
                format!("{}: ", cause.code)
            } else {
                String::new()
            };
            text.add("why", &(code + &cause.explanation));
            cause
                .evidence
                .iter()
                .for_each(|seen| text.add("seen", seen));
        }
    });
    text.lines
}

fn headline(finding: &Finding) -> String {
    let severity = format::word(&finding.severity).to_uppercase();
    format!("{severity}  {}  {}", finding.code, finding.title)
}

#[derive(Default)]
struct Text {
    lines: Vec<String>,
    /// The commands so far, each with the node on whose machine it runs.
    commands: Vec<(String, Option<NodeId>)>,
}

impl Text {
    fn add(&mut self, mark: &str, line: &str) {
        self.lines.push(format!("  {mark:<5} {line}"));
    }

    /// An empty section has no heading.
    fn section(&mut self, heading: &str, fill: impl FnOnce(&mut Self)) {
        let start = self.lines.len();
        fill(self);
        if self.lines.len() > start {
            self.lines
                .splice(start..start, [String::new(), heading.to_owned()]);
        }
    }

    /// `None` for a new command.
    fn earlier(&self, command: &str) -> Option<&(String, Option<NodeId>)> {
        self.commands.iter().find(|(known, _)| known == command)
    }

    fn add_steps(&mut self, fix: &[Fix], [advice, run]: Marks) {
        for step in steps(fix) {
            if let Some(again) = self.on_another_machine(step) {
                self.add(advice, &again.to_string());
                continue;
            }
            for fix in step {
                let Some(command) = fix.mentioned_command() else {
                    self.add(advice, &fix.to_string());
                    continue;
                };
                if self.earlier(&command).is_some() {
                    let program = command.split(' ').next().unwrap_or_default();
                    self.add(advice, &format!("Run `{program}` as above."));
                    continue;
                }
                match fix {
                    Fix::NotYet(..) => self.add(advice, &fix.to_string()),
                    _ => self.add(run, &command),
                }
                let node = machine_of(step).map(|machine| machine.node.clone());
                self.commands.push((command, node));
            }
        }
    }

    /// One line in place of a step whose commands have all been given for another machine.
    fn on_another_machine(&self, step: &[Fix]) -> Option<Fix> {
        let commands = step.iter().filter_map(Fix::mentioned_command);
        let nodes = commands.map(|command| self.earlier(&command)?.1.as_ref());
        let other = *nodes.collect::<Option<Vec<_>>>()?.first()?;
        let rest = format!(", do the same as on that of {other}.");
        Some(Fix::OnMachine(machine_of(step)?.clone(), rest))
    }
}
