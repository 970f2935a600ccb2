//! The value of a file. It does not depend on what an editor or Git adds to text: a BOM, CRLF or a final newline.

use anyhow::{Context, anyhow, bail};
use ringmaster_client::admin::Content;
use ringmaster_shared::{
    json_text::JsonText,
    text::{self, NotUtf8},
};

use crate::archive::{content, is_binary};

/// The name without a final `.json`.
pub(super) fn stem(name: &str) -> &str {
    without_extension(name, "json").unwrap_or(name)
}

fn without_extension<'a>(name: &'a str, extension: &str) -> Option<&'a str> {
    let (stem, found) = name.rsplit_once('.')?;
    found.eq_ignore_ascii_case(extension).then_some(stem)
}

pub(super) fn of(name: &str, bytes: Vec<u8>) -> anyhow::Result<Content> {
    if without_extension(name, "bin").is_some() {
        return Ok(Content::Raw(bytes));
    }
    let decoded = text::decode(&bytes);
    if let Some(line) = text::conflict_line(&bytes).filter(|_| decoded.is_ok()) {
        bail!(
            "it has a merge conflict at line {line}; resolve it, or name the file *.bin to store its bytes"
        );
    }
    if without_extension(name, "json").is_some() {
        return json(decoded?);
    }
    match decoded {
        Ok(_) | Err(NotUtf8::Gzip | NotUtf8::Byte { .. }) if is_binary(&bytes) => {
            Ok(Content::Raw(bytes))
        }
        Ok(text) => Ok(content(with_usual_line_ends(text).into_bytes())),
        Err(why) => bail!("{why}, or name it *.bin to store its bytes"),
    }
}

/// A warning for a number that may be meant as a string, such as the version `1.10` or the commit `1234e56`.
pub(super) fn doubt(name: &str, value: &Content) -> Option<String> {
    let (None, Content::Json(json)) = (without_extension(name, "json"), value) else {
        return None;
    };
    let text = json.as_str();
    (text.parse::<f64>().ok()?.to_string() != text).then(|| {
        format!(
            "{text} is stored as a number, which programs may read with other digits; \
             write \"{text}\" for a string, or name the file *.json for a number"
        )
    })
}

fn json(text: &str) -> anyhow::Result<Content> {
    if let Some(json) = JsonText::parse(text.trim_ascii()).map_err(|why| anyhow!(why))? {
        return Ok(Content::Json(json.compact()));
    }
    // only this parser names the cause, such as a trailing comma
    serde_json::from_str::<serde_json::Value>(text).context("it is not valid JSON")?;
    bail!("it is not valid JSON")
}

/// A single line has no line end, and each of several lines ends with LF.
fn with_usual_line_ends(text: &str) -> String {
    let text = text::with_lf(text);
    match text.trim_end_matches('\n') {
        line if !line.contains('\n') => line.to_owned(),
        _ if text.ends_with('\n') => text,
        _ => text + "\n",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFLICT: &str = "a: 1\r\n<<<<<<< HEAD\r\nb: 2\r\n=======\r\nb: 3\r\n>>>>>>> main\r\n";

    fn json_of(name: &str, text: &str) -> String {
        match of(name, text.into()) {
            Ok(Content::Json(json)) => json.as_str().to_owned(),
            other => panic!("{name} with {text:?}: {other:?}"),
        }
    }

    #[test]
    fn a_bom_crlf_and_a_final_newline_make_no_difference() {
        let yaml = "  a: |\n    x \n\n  b: 2\n";
        let pem = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n";
        let string = |text| JsonText::string(text).as_str().to_owned();
        for (name, text, expected) in [
            ("password", "secret\n", string("secret")),
            ("padded", " a b \n", string(" a b ")),
            ("agent", "007\n", string("007")),
            ("empty", "\n", string("")),
            ("version", "1.10\n", "1.10".to_owned()),
            (
                "db.JSON",
                "{\n  \"v\": 1.10\n}\n",
                r#"{"v":1.10}"#.to_owned(),
            ),
            ("exact.json", "\"a\\r\\nb\"\n", string("a\r\nb")),
            ("rules.yaml", yaml, string(yaml)),
            ("ca.pem", pem, string(pem)),
        ] {
            for text in [text, &text[..text.len() - 1]] {
                for text in [text, &text.replace('\n', "\r\n"), &text.replace('\n', "\r")] {
                    assert_eq!(json_of(name, text), expected, "{text:?}");
                    assert_eq!(json_of(name, &format!("\u{feff}{text}")), expected);
                }
            }
        }
        assert_eq!(json_of("password", "secret\n\n"), string("secret"));
    }

    #[test]
    fn a_number_that_programs_may_print_differently_gets_a_warning() {
        let is_doubted =
            |name, text: &str| doubt(name, &of(name, text.into()).expect(text)).is_some();
        for text in ["1.10", "0.50", "1234e56", "9007199254740993"] {
            assert!(
                is_doubted("a", text) && !is_doubted("a.json", text),
                "{text}"
            );
        }
        for text in ["8080", "-0.25", "007", "\"1.10\"", "inf", "[1.10]"] {
            assert!(!is_doubted("a", text), "{text}");
        }
    }

    #[test]
    fn text_that_only_resembles_a_conflict_is_stored() {
        for text in [
            "Title\n=======\n",
            "<<<<<<<<<< banner\n",
            "  <<<<<<< a\n  >>>>>>> b\n",
        ] {
            assert!(of("a", text.into()).is_ok(), "{text}");
        }
    }

    #[test]
    fn binary_data_keeps_its_bytes() {
        for (name, bytes) in [
            ("logo.png", &b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\r\n"[..]),
            ("data.gz", b"\x1f\x8b\x08\0\n"),
            ("counter", b"\0\0\0\x01\r\n"),
            ("key.bin", b"\xff\xfe1\r\n"),
        ] {
            let content = of(name, bytes.into()).expect(name);
            assert_eq!(content, Content::Raw(bytes.into()));
        }
    }

    #[test]
    fn a_file_whose_meaning_is_unclear_is_refused() {
        for (name, bytes, cause) in [
            ("a", &b"\xff\xfea\0"[..], "UTF-16"),
            ("a", b"a\0\xac\x20b\0\n\0", "UTF-16"),
            ("a.json", b"\0{\0}", "UTF-16"),
            ("a", b"caf\xe9\n", "Latin-1"),
            ("a.json", b"{\n\"a\": 1,\n}", "trailing comma at line 3"),
            ("a.json", b"{} {}", "trailing characters"),
            ("a.json", b"1e999", "64-bit float"),
            ("a.yaml", CONFLICT.as_bytes(), "conflict at line 2"),
            ("a.json", CONFLICT.as_bytes(), "conflict at line 2"),
        ] {
            let why = format!("{:#}", of(name, bytes.into()).expect_err(cause));
            assert!(why.contains(cause), "{why}");
        }
    }
}
