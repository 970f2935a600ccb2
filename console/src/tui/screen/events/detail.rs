//! What lies behind a row of the events: its code, its reporters, what to do, and the reports themselves.

use std::collections::BTreeSet;

use ratatui::{layout::Rect, text::Span};
use ringmaster_ops::{
    doctor::timeline::{LinkChange, Occurrence, State},
    format,
};
use ringmaster_shared::event::{Event, EventCode, Severity};
use ringmaster_shared::load_history::STEP_S;
use ringmaster_shared::time::TimeFormat;

use super::explanation;
use crate::tui::{
    panel::{
        events::{Row, mark},
        sheet::Sheet,
    },
    view::View,
};

/// The newest reports of a row. Its steps have the others.
const REPORTS_MAX: usize = 40;
/// More reporters are counted.
const NAMED_MAX: usize = 6;
const LABEL_WIDTH: usize = 10;

fn occurrences<'e>(row: &Row<'e>) -> impl Iterator<Item = &'e Occurrence> {
    let steps = &row.entry.steps;
    let steps = row.step.map_or(&steps[..], |at| &steps[at..=at]);
    steps
        .iter()
        .flat_map(|step| &step.occurrences)
        .map(AsRef::as_ref)
}

/// Newest first.
pub(super) fn reports<'e>(row: &Row<'e>) -> Vec<&'e Event> {
    let mut reports: Vec<&Event> = occurrences(row).flat_map(|o| &o.reports).collect();
    reports.sort_by_key(|report| std::cmp::Reverse(report.time));
    reports
}

/// The step of time at which the row has reported a burst of load.
pub(super) fn burst(row: &Row) -> Option<u64> {
    let burst = occurrences(row).find(|o| o.code() == EventCode::LoadBurst)?;
    Some(burst.time.as_second().cast_unsigned() / STEP_S)
}

/// For the clipboard: the sentence, and below it the reports, oldest first.
pub(super) fn text(row: &Row, times: &TimeFormat) -> String {
    let line = |report: &&Event| {
        let time = times.full(report.time, 0);
        let code = format::word(&report.code);
        format::printable(&format!(
            "{time}  {}  {code}  {}",
            report.reporter, report.message
        ))
    };
    let mut lines = vec![row.entry.detailed.clone()];
    lines.extend(reports(row).iter().rev().map(line));
    lines.join("\n")
}

/// With `is_low`, labels replace the headings, and the sentence is left to the list.
pub(super) fn sheet(view: &View, row: &Row, area: Rect, is_low: bool) -> Sheet {
    let (theme, entry) = (&view.theme, row.entry);
    let mut sheet = Sheet::new(view, area);
    let field = |sheet: &mut Sheet, label: &str, text: &str| sheet.field(label, LABEL_WIDTH, text);
    let section = |sheet: &mut Sheet, (heading, label): (&str, &str), text: &str| {
        if is_low {
            return field(sheet, label, text);
        }
        sheet.heading(heading);
        sheet.text(text, theme.plain());
    };
    if !is_low {
        let (glyph, style) = mark(entry.state, theme);
        sheet.hanging(glyph, &entry.detailed, style.bold());
        if let Some(at) = row.step {
            let branch = Span::styled("└ ", theme.faint());
            sheet.hanging(branch, &entry.steps[at].text, theme.plain());
        }
        sheet.gap();
    }
    let lasts = matches!(entry.state, State::Warning | State::Error);
    // the worst report explains it; among equals, the one that the sentence is about
    let main = occurrences(row).max_by_key(|o| (o.severity(), o.time == entry.time));
    let Some(main) = main else {
        field(&mut sheet, "Code", LinkChange::CODE);
        field(&mut sheet, "Reporter", "this console");
        let message = entry.link.as_ref().map(LinkChange::message);
        field(&mut sheet, "Message", &message.unwrap_or_default());
        if lasts {
            section(
                &mut sheet,
                ("What to do", "Do"),
                "The console retries automatically. Press 8 for the cause.",
            );
        }
        return sheet;
    };
    let reports = reports(row);
    field(&mut sheet, "Code", &format::word(&main.code()));
    field(&mut sheet, "Reporters", &reporters(&reports));
    if !is_low {
        field(&mut sheet, "Severity", &format::word(&main.severity()));
        field(&mut sheet, "Time", &span(view, row));
        let procedure = reports.iter().find_map(|report| report.procedure.as_ref());
        for (label, text) in [("By", entry.by.as_ref()), ("Procedure", procedure)] {
            field(&mut sheet, label, text.map_or("", String::as_str));
        }
    }
    let (meaning, action) = explanation::of(main.code());
    section(&mut sheet, ("What it means", "Means"), &meaning);
    let action = match entry.state {
        _ if lasts && action.is_empty() => "Press 8 for the doctor's advice.".to_owned(),
        _ if lasts => format!("{action} Press 8 for the doctor's advice."),
        _ if main.code() == EventCode::LoadBurst => {
            "Enter shows its clients and keys in Top.".to_owned()
        }
        State::UnderWay => "Wait; it is under way.".to_owned(),
        State::Note if main.severity() > Severity::Info && !action.is_empty() => action,
        _ => "Nothing.".to_owned(),
    };
    section(&mut sheet, ("What to do", "Do"), &action);
    sheet.heading("Reports");
    for report in reports.iter().take(REPORTS_MAX) {
        add_report(view, &mut sheet, report);
    }
    if let Some(more @ 1..) = reports.len().checked_sub(REPORTS_MAX) {
        sheet.text(&format!("{more} older ones; y copies all."), theme.quiet());
    }
    sheet
}

fn add_report(view: &View, sheet: &mut Sheet, report: &Event) {
    let theme = &view.theme;
    let time = view.time(report.time);
    let code = format::word(&report.code);
    sheet.text(&format!("{time} {} {code}", report.reporter), theme.quiet());
    sheet.hanging("  ".into(), &report.message, theme.plain());
    let details = report.details.as_object().into_iter().flatten();
    let details: Vec<String> = details
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    sheet.hanging("  ".into(), &details.join(" "), theme.quiet());
}

fn reporters(reports: &[&Event]) -> String {
    let all: BTreeSet<&str> = reports.iter().map(|r| r.reporter.as_str()).collect();
    if all.len() > NAMED_MAX {
        return format::plural(all.len(), "node");
    }
    Vec::from_iter(all).join(", ")
}

/// `14:40:05 to 14:40:31`
fn span(view: &View, row: &Row) -> String {
    let times = || occurrences(row).map(|o| o.time);
    let ends = [times().min(), times().max()].into_iter().flatten();
    let mut ends: Vec<String> = ends.map(|time| view.time(time)).collect();
    ends.dedup();
    ends.join(" to ")
}
