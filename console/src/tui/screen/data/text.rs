//! A stored value as the text that the operator reads, edits and copies, and that text as a value again.

use base64::{Engine, engine::general_purpose::STANDARD};
use ringmaster_client::admin::Content;
use ringmaster_shared::{
    collection::{self, CollectionKind},
    json_text::{JsonText, compact},
    version::ValueType,
};

use super::Answered;
use crate::tui::message::{DataOp, DataOutcome};

/// How a text is stored. An edit keeps it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Form {
    #[default]
    Json,
    /// A JSON string of several lines, or one that contains loosely written JSON.
    Lines,
    /// A JSON string that contains a compact object or array, as Redis clients store sessions.
    JsonInString,
    /// Raw bytes in UTF-8.
    Raw,
    Collection(CollectionKind),
}

impl Form {
    pub fn label(self) -> &'static str {
        match self {
            Self::Json => "JSON",
            Self::Lines => "text",
            Self::JsonInString => "JSON as text",
            Self::Raw => "raw text",
            Self::Collection(CollectionKind::Hash) => "hash",
            Self::Collection(CollectionKind::SortedSet) => "sorted set",
        }
    }

    /// Whether the text is JSON.
    pub fn is_json(self) -> bool {
        matches!(self, Self::Json | Self::JsonInString | Self::Collection(_))
    }

    pub fn content(self, text: &str) -> Result<Content, String> {
        Ok(match self {
            Self::Json => {
                // other text is probably JSON with a typing error, and must not become a string
                let value = JsonText::parse(text.trim())?;
                let value = value.ok_or("not valid JSON; strings need quotes")?;
                value.compact().into()
            }
            Self::Lines => JsonText::string(text).into(),
            Self::JsonInString => {
                let value = JsonText::parse(text.trim())?.ok_or("not valid JSON")?;
                JsonText::string(value.compact().as_str()).into()
            }
            Self::Raw => Content::Raw(text.into()),
            Self::Collection(kind) => {
                let value = JsonText::parse(text.trim())?.ok_or("not valid JSON")?;
                let value = collection::canonical(kind, value.as_str());
                Content::Collection(kind, value.map_err(|why| why.to_string())?)
            }
        })
    }
}

/// `None` for binary data.
pub fn of(content: &Content) -> Option<(Form, String)> {
    match content {
        Content::Json(json) => Some(match json.contents() {
            // an edit must not change the white space, so only compact text is laid out
            Some(text) if is_document(&text) && compact(&text) == text => {
                (Form::JsonInString, text)
            }
            Some(text) if is_document(&text) || text.contains('\n') => (Form::Lines, text),
            _ => (Form::Json, json.as_str().to_owned()),
        }),
        Content::Collection(kind, json) => {
            Some((Form::Collection(*kind), json.as_str().to_owned()))
        }
        Content::Raw(bytes) => {
            let is_binary = |c: char| c.is_control() && !matches!(c, '\n' | '\r' | '\t');
            let text = str::from_utf8(bytes).ok()?;
            (!text.contains(is_binary)).then(|| (Form::Raw, text.to_owned()))
        }
    }
}

fn is_document(text: &str) -> bool {
    text.starts_with(['{', '[']) && matches!(JsonText::parse(text), Ok(Some(_)))
}

/// Of a value in a response.
fn content(value: &JsonText, raw: Option<ValueType>) -> Content {
    Content::of(value.clone(), raw.unwrap_or_default())
}

/// For the clipboard; binary data in Base64.
pub fn copied(content: &Content) -> String {
    match (of(content), content) {
        (None, Content::Raw(bytes)) => STANDARD.encode(bytes),
        (text, _) => text.unwrap_or_default().1,
    }
}

impl Answered {
    /// The value of a sibling, if it has one. The winner is the first.
    pub fn content(&self, sibling: usize) -> Option<Content> {
        match (self.answer.result.as_ref().ok()?, &self.answer.op) {
            (DataOutcome::Read(read), _) => match read.siblings.iter().flatten().nth(sibling) {
                Some(sibling) => Some(content(sibling.value.as_ref()?, sibling.raw)),
                None => Some(content(&read.value, read.raw)),
            },
            (DataOutcome::Written(_), DataOp::Put { value, .. }) => Some(value.clone()),
            (DataOutcome::Written(_), _) => None,
        }
    }
}
