//! The value that an operator has typed.

use ringmaster_shared::json_text::JsonText;

/// Valid JSON as it is, other text as a JSON string; an error for JSON that a node would refuse.
pub fn value_of(text: &str) -> Result<JsonText, String> {
    match JsonText::parse(text) {
        Ok(json) => Ok(json.unwrap_or_else(|| JsonText::string(text))),
        Err(why) => Err(format!("the value cannot be stored: {why}")),
    }
}
