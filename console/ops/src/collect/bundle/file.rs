//! The file of a bundle: compressed JSON.

use std::{
    fs::File,
    io::{BufRead, BufReader, Read, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, ensure};
use flate2::{Compression, bufread::MultiGzDecoder, write::GzEncoder};
use serde::Deserialize;

use super::{Bundle, FORMAT};
use crate::staged::{cannot, parent, staged};

/// Longest text, bytes. Bounds the memory of a console that opens a file from elsewhere.
const TEXT_MAX: usize = 256 << 20;
/// Only for the owner: the file names machines and shows logs.
const MODE: u32 = 0o600;
const GZIP: [u8; 2] = [0x1f, 0x8b];
const TOO_LARGE: &str = "a bundle has at most 256 MiB of text";
const NO_BUNDLE: &str = "it is not a file of `ringmaster bundle`";

/// What every format has.
#[derive(Deserialize)]
struct Head {
    format: u32,
    written_by: String,
}

impl Bundle {
    /// In this directory, with the name or the ID of the cluster and the time.
    pub fn default_path(&self, name: Option<&str>) -> PathBuf {
        let id = self.cluster_id.get(..8).unwrap_or("none");
        let name: String = name
            .unwrap_or(id)
            .chars()
            .map(|c| if c.is_alphanumeric() { c } else { '-' })
            .collect();
        let time = self.time.strftime("%Y%m%dT%H%M%SZ");
        format!("ringmaster-{name}-{time}.json.gz").into()
    }

    /// The file is complete or absent, and replaces none. Returns its size.
    pub fn save(&self, path: &Path) -> anyhow::Result<usize> {
        let content = self.encode()?;
        let dir = parent(path);
        let file = staged(dir, &content, MODE)?;
        let named = file.persist_noclobber(path).map_err(|failed| failed.error);
        named.with_context(|| cannot("write", path))?;
        File::open(dir)?.sync_all()?;
        Ok(content.len())
    }

    /// The content of its file.
    pub fn encode(&self) -> anyhow::Result<Vec<u8>> {
        let text = without_credentials(&serde_json::to_string(self)?);
        ensure!(text.len() <= TEXT_MAX, TOO_LARGE);
        let mut out = GzEncoder::new(Vec::new(), Compression::default());
        out.write_all(text.as_bytes())?;
        Ok(out.finish()?)
    }

    pub fn decode(file: impl Read) -> anyhow::Result<Self> {
        let text = text_of(file, TEXT_MAX)?;
        let head: Head = serde_json::from_slice(&text).map_err(|_| anyhow!(NO_BUNDLE))?;
        let Head { format, written_by } = head;
        ensure!(
            format == FORMAT,
            "it has format {format}, and this version reads format {FORMAT}; open it with ringmaster {written_by}",
        );
        let bundle: Self = serde_json::from_slice(&text)
            .with_context(|| format!("it is damaged, or needs ringmaster {written_by}"))?;
        ensure!(!bundle.looks.is_empty(), "it is damaged: it has no answers");
        Ok(bundle)
    }
}

fn text_of(file: impl Read, max: usize) -> anyhow::Result<Vec<u8>> {
    let mut file = BufReader::new(file);
    ensure!(file.fill_buf()?.starts_with(&GZIP), NO_BUNDLE);
    let mut text = Vec::new();
    let read = MultiGzDecoder::new(file)
        .take(max as u64 + 1)
        .read_to_end(&mut text);
    read.context("it is cut off or damaged")?;
    ensure!(text.len() <= max, TOO_LARGE);
    Ok(text)
}

/// Removes the names and passwords in URLs. Nodes refuse such settings, but their errors may quote others.
fn without_credentials(json: &str) -> String {
    let mut clean = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(at) = rest.find("://") {
        let (before, url) = rest.split_at(at + "://".len());
        clean.push_str(before);
        let end = url.find(|c: char| "/?#\"\\".contains(c) || c.is_whitespace());
        let host = url[..end.unwrap_or(url.len())].rfind('@');
        rest = &url[host.map_or(0, |at| at + 1)..];
    }
    clean + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gzip(text: &[u8]) -> Vec<u8> {
        let mut out = GzEncoder::new(Vec::new(), Compression::fast());
        out.write_all(text).expect("written");
        out.finish().expect("written")
    }

    #[test]
    fn other_files_are_refused_with_the_reason() {
        let newer = br#"{"format":2,"written_by":"9.1.0","nodes":{}}"#;
        let changed = br#"{"format":1,"written_by":"0.11.0","nodes":{}}"#;
        for (file, cause) in [
            (vec![], NO_BUNDLE),
            (b"{\"format\":1}".to_vec(), NO_BUNDLE),
            (gzip(b"{\"key\":\"k\",\"value\":1}\n"), NO_BUNDLE),
            (gzip(newer), "open it with ringmaster 9.1.0"),
            (gzip(changed), "damaged, or needs ringmaster 0.11.0"),
        ] {
            let why = Bundle::decode(&*file).expect_err(cause);
            let why = format!("{why:#}");
            assert!(why.contains(cause), "{why}");
        }
    }

    #[test]
    fn memory_is_bounded() {
        let file = gzip(&[b' '; 1001]);
        assert!(text_of(&*file, 1001).is_ok());
        let why = text_of(&*file, 1000).expect_err("too large");
        assert_eq!(why.to_string(), TOO_LARGE);
    }

    #[test]
    fn urls_lose_their_credentials() {
        for (text, clean) in [
            (
                r#""--x=http://me:pa%40ss@h:1/a@b","y""#,
                r#""--x=http://h:1/a@b","y""#,
            ),
            (
                r#"["etcd://a@b@c","://","me@host"]"#,
                r#"["etcd://c","://","me@host"]"#,
            ),
            ("consul://h:1/é", "consul://h:1/é"),
            ("nothing", "nothing"),
        ] {
            assert_eq!(without_credentials(text), clean);
        }
    }
}
