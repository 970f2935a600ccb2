//! One change that a sync makes, and its diff.

use ringmaster_client::admin::Content;
use ringmaster_shared::time::TimeFormat;

use crate::{
    archive::Value,
    diff::{self, Mark},
    history::time_text,
};

const JSON: &str = "JSON";

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Action {
    Add,
    Replace,
    Delete,
}

#[derive(Debug, Clone, Copy)]
pub struct Change<'a> {
    pub action: Action,
    pub key: &'a str,
    /// The siblings before and after the change.
    values: [&'a [Value]; 2],
}

impl<'a> Change<'a> {
    /// From the siblings that the key has to those that it gets.
    pub fn between(key: &'a str, old: &'a [Value], new: &'a [Value]) -> Self {
        let action = match (old, new) {
            (_, []) => Action::Delete,
            ([], _) => Action::Add,
            _ => Action::Replace,
        };
        let values = [old, new];
        Self {
            action,
            key,
            values,
        }
    }

    /// Types, deadlines and siblings get a note, because equal texts may differ in them. The lines may contain control
    /// characters.
    pub fn diff(&self, times: &TimeFormat) -> Vec<(Mark, String)> {
        let forms = self.values.into_iter();
        let mut forms: Vec<String> = forms.filter_map(|values| form(values, times)).collect();
        forms.dedup();
        let note = (forms != [JSON]).then(|| (Mark::Note, forms.join(" -> ")));
        let texts = self.values.map(|values| {
            let texts = values.iter().map(|value| diff::text(&value.content));
            texts.reduce(|all, text| all + "\n" + &text)
        });
        note.into_iter().chain(diff::lines(&texts)).collect()
    }
}

/// Such as `hash until 2027-01-31T14:07:31.000Z`, or `siblings: JSON, bytes`.
fn form(values: &[Value], times: &TimeFormat) -> Option<String> {
    let of_value = |value: &Value| {
        let kind = match &value.content {
            Content::Json(_) => JSON.to_owned(),
            Content::Raw(_) => "bytes".to_owned(),
            Content::Collection(kind, _) => kind.to_string(),
        };
        match value.expires_at {
            Some(deadline) => format!("{kind} until {}", time_text(deadline, times)),
            None => kind,
        }
    };
    let mut forms: Vec<String> = values.iter().map(of_value).collect();
    match forms.len() {
        0 | 1 => forms.pop(),
        _ => Some(format!("siblings: {}", forms.join(", "))),
    }
}
