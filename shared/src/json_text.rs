//! A JSON value stored as the text that the client sent.
//!
//! Parsing would turn `1.10` into `1.1`, round long numbers, and drop duplicate names.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, value::RawValue};

/// Valid JSON, compared as text.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JsonText(Box<RawValue>);

/// Why syntactically valid JSON is rejected: some clients could not parse it. `None` for other
/// errors. The parser distinguishes these cases only by the text of its error.
pub fn rejection_reason(error: &serde_json::Error) -> Option<&'static str> {
    let message = error.to_string();
    let begins = |with| message.starts_with(with);
    if begins("recursion limit exceeded") {
        Some("a value may be nested 127 levels deep, this one is deeper")
    } else if begins("number out of range") {
        Some("a number is too large for a 64-bit float (about 1.8e308); send it as a string")
    } else if begins("lone leading surrogate") || begins("unexpected end of hex escape") {
        Some("a string has half of a surrogate pair (\\ud800 to \\udfff); write both halves")
    } else {
        None
    }
}

impl JsonText {
    /// `Ok(None)` if the text is not JSON; an error if it is JSON that nodes do not accept.
    pub fn parse(text: &str) -> Result<Option<Self>, &'static str> {
        let Ok(raw) = serde_json::from_str(text) else {
            return Ok(None);
        };
        match serde_json::from_str::<Value>(text) {
            Ok(_) => Ok(Some(Self(raw))),
            Err(error) => rejection_reason(&error).map_or(Ok(None), Err),
        }
    }

    /// A JSON string.
    pub fn string(text: &str) -> Self {
        Self::from(&Value::from(text))
    }

    pub fn as_str(&self) -> &str {
        self.0.get()
    }

    /// The same value as a node stores it: without white space between tokens.
    #[must_use]
    pub fn compact(self) -> Self {
        // a search for one byte examines many at a time; one for a set of characters decodes each
        let bytes = self.as_str().as_bytes();
        if !b" \t\r\n".iter().any(|space| bytes.contains(space)) {
            return self;
        }
        let text = compact(self.as_str());
        RawValue::from_string(text).map_or(self, Self)
    }

    /// The contents of a JSON string; `None` for any other value.
    pub fn contents(&self) -> Option<String> {
        self.as_str()
            .starts_with('"')
            .then(|| serde_json::from_str(self.as_str()).ok())?
    }

    /// For display: the contents of a string, the JSON of any other value.
    pub fn plain(&self) -> String {
        self.contents().unwrap_or_else(|| self.as_str().to_owned())
    }

    /// Lossy: rounds numbers and drops duplicate names.
    pub fn to_value(&self) -> Value {
        serde_json::from_str(self.as_str()).unwrap_or_default()
    }
}

impl From<&Value> for JsonText {
    fn from(value: &Value) -> Self {
        // the text of a `Value` is always JSON
        let raw = serde_json::value::to_raw_value(value);
        Self(raw.unwrap_or_else(|_| RawValue::NULL.to_owned()))
    }
}

impl From<Value> for JsonText {
    fn from(value: Value) -> Self {
        Self::from(&value)
    }
}

impl PartialEq for JsonText {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl PartialEq<Value> for JsonText {
    fn eq(&self, other: &Value) -> bool {
        self.to_value() == *other
    }
}

/// Indents JSON by two spaces per level. Keeps every token as it is.
pub fn pretty(json: &str) -> String {
    let mut out = String::with_capacity(json.len() * 2);
    let (mut depth, mut in_string, mut escaped) = (0_usize, false, false);
    let mut chars = json.chars().peekable();
    let line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth));
    };
    while let Some(c) = chars.next() {
        if in_string {
            out.push(c);
            in_string = escaped || c != '"';
            escaped = c == '\\' && !escaped;
            continue;
        }
        match c {
            ' ' | '\t' | '\r' | '\n' => {}
            '{' | '[' => {
                out.push(c);
                while chars.next_if(char::is_ascii_whitespace).is_some() {}
                if let Some(end) = chars.next_if(|c| matches!(c, '}' | ']')) {
                    out.push(end);
                } else {
                    depth += 1;
                    line(&mut out, depth);
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                line(&mut out, depth);
                out.push(c);
            }
            ',' => {
                out.push(c);
                line(&mut out, depth);
            }
            ':' => out.push_str(": "),
            _ => {
                in_string = c == '"';
                out.push(c);
            }
        }
    }
    out
}

/// Removes the white space between the tokens of valid JSON.
pub fn compact(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(quote) = rest.find('"') {
        let (tokens, strings) = rest.split_at(quote);
        out.extend(tokens.split_ascii_whitespace());
        let (string, after) = strings.split_at(string_length(strings));
        out.push_str(string);
        rest = after;
    }
    out.extend(rest.split_ascii_whitespace());
    out
}

/// The bytes of the JSON string that `json` begins with, quotes included.
fn string_length(json: &str) -> usize {
    let mut length = 1;
    while let Some(text) = json[length..].find('"') {
        let text = &json[length..length + text];
        length += text.len() + 1;
        let backslashes = text.len() - text.trim_end_matches('\\').len();
        if backslashes.is_multiple_of(2) {
            return length;
        }
    }
    json.len()
}

/// Deserializes an optional field in which `null` is a value: only a missing field is `None`.
pub fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<JsonText>, D::Error> {
    JsonText::deserialize(from).map(Some)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_white_space_between_tokens_is_removed() {
        for text in [
            r#"{"a b":[1.10,"\\"," \" x"],"":{}}"#,
            r#"["\\\" ,\"","\\\\",-1]"#,
            r#""a  b""#,
            "7",
        ] {
            assert_eq!(compact(&pretty(text)), text);
        }
    }

    #[test]
    fn text_is_preserved() {
        for text in [
            "1.10",
            "12345678901234567890123",
            "1e-7",
            r#"{"b": 1, "a": 2, "b": 3}"#,
            r#""\u00e9""#,
        ] {
            let value = JsonText::parse(text).expect(text);
            assert!(value.is_some(), "{text}");
            assert_eq!(serde_json::to_string(&value).expect("JSON"), text);
            let again: JsonText = serde_json::from_str(text).expect(text);
            assert_eq!(again.as_str(), text);
        }
        let contents = |text| {
            let value = JsonText::parse(text).expect(text).expect(text);
            value.contents()
        };
        assert_eq!(contents(r#""\u00e9\n""#).as_deref(), Some("é\n"));
        assert_eq!(contents("7"), None);
        assert_eq!(JsonText::string("a\"b").as_str(), r#""a\"b""#);
    }

    #[test]
    fn json_that_some_clients_cannot_parse_is_rejected() {
        let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
        let parse = |text: &str| JsonText::parse(text).map(|value| value.is_some());
        assert_eq!(parse(&nested(127)), Ok(true));
        for text in ["", "hello", &"[".repeat(200)] {
            assert_eq!(parse(text), Ok(false), "{text}");
        }
        for (text, cause) in [
            ("1e400", "64-bit float"),
            (r#""\ud800""#, "surrogate"),
            (&nested(128), "127 levels"),
        ] {
            let why = parse(text).expect_err(text);
            assert!(why.contains(cause), "{why}");
        }
        // the response envelope may add a level
        let envelope = format!("[{}]", nested(127));
        let inside: Vec<JsonText> = serde_json::from_str(&envelope).expect("as deep as allowed");
        assert_eq!(inside[0].as_str(), nested(127));
    }

    #[test]
    fn pretty_printing_preserves_tokens() {
        let json = r#"{"a" : [1.10,{}, [ ],"x, \" {\\"], "a":{"b":null}}"#;
        let want = r#"{
  "a": [
    1.10,
    {},
    [],
    "x, \" {\\"
  ],
  "a": {
    "b": null
  }
}"#;
        assert_eq!(pretty(json), want);
        let document = json!({"a": [1, {"b": "c"}], "d": {}});
        let same = serde_json::to_string_pretty(&document).expect("JSON");
        assert_eq!(pretty(&document.to_string()), same);
    }

    #[test]
    fn a_parsed_value_can_be_deserialized() {
        let value: JsonText = serde_json::from_value(json!({"a": [1]})).expect("any value");
        assert_eq!(value, json!({"a": [1]}));
    }
}
