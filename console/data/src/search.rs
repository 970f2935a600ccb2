//! Lists keys with their values, and searches the values. Memory does not grow with the number of keys.

use anyhow::Context;
use ringmaster_client::{Client, admin::Content};
use ringmaster_shared::json_text::JsonText;
use serde_json::Value as Json;
use tokio::task::block_in_place;

use crate::{
    archive::Entry,
    bulk::{Cluster, Extent, Page},
};

/// Passes the keys with a prefix to `each`, page by page in byte order, until it returns false. With `text`, only those in which
/// some sibling contains it.
pub async fn entries(
    client: &Client,
    prefix: &str,
    text: Option<&str>,
    notice: fn(&str),
    mut each: impl FnMut(&[Entry]) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let is_wanted = |entry: &Entry| {
        let mut values = entry.values.iter();
        text.is_none_or(|text| values.any(|value| contains(&value.content, text)))
    };
    let of_page = async |mut page: Page| {
        page.entries.retain(is_wanted);
        block_in_place(|| each(&page.entries))
    };
    let extent = Extent {
        sorted: true,
        ..Extent::whole(prefix)
    };
    let cluster = Cluster::new(client, notice);
    let read = cluster.each_page(extent, of_page).await;
    read.context("the list is incomplete")
}

/// JSON is searched as it is stored, and its strings also without their escapes. A text that was copied from indented
/// JSON has a space after the name of a field.
fn contains(content: &Content, text: &str) -> bool {
    match content {
        Content::Raw(bytes) => String::from_utf8_lossy(bytes).contains(text),
        Content::Json(json) | Content::Collection(_, json) => {
            let stored = json.as_str();
            stored.contains(text)
                || (text.contains("\": ") && stored.contains(&text.replace("\": ", "\":")))
                || (stored.contains('\\') && has_string(&json.to_value(), text))
        }
    }
}

fn has_string(json: &Json, text: &str) -> bool {
    match json {
        Json::String(string) => string.contains(text),
        Json::Array(items) => items.iter().any(|item| has_string(item, text)),
        Json::Object(fields) => {
            (fields.iter()).any(|(name, field)| name.contains(text) || has_string(field, text))
        }
        _ => false,
    }
}

/// A value as one line of JSON. Bytes become a string if they are UTF-8, and else `{"base64":…}`.
pub fn one_line(content: &Content) -> JsonText {
    match content {
        Content::Raw(bytes) => str::from_utf8(bytes).ok().map(JsonText::string),
        _ => None,
    }
    .unwrap_or_else(|| content.to_fields().0)
}
