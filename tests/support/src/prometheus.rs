//! A real Prometheus that scrapes and evaluates every second.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context;
use reqwest::Url;
use rustix::process::Signal;
use serde_json::Value;

use crate::{
    client::{Api, http},
    program::Program,
    wait::{GENEROUS, eventually, same},
};

const INTERVALS: &str = "global: {scrape_interval: 1s, evaluation_interval: 1s}\n";

pub struct Prometheus {
    program: Program,
    config: PathBuf,
    api: Api,
}

impl Prometheus {
    /// `command` runs Prometheus. It keeps its files in `dir`, and listens at `address`.
    pub fn start(mut command: Command, dir: &Path, address: &str, settings: &str) -> Self {
        let config = dir.join("prometheus.yml");
        fs::write(&config, format!("{INTERVALS}{settings}")).expect("written");
        command
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(dir);
        Self {
            program: Program::start(&mut command, &dir.join("prometheus.log")),
            config,
            api: Api::at(http(), address),
        }
    }

    pub fn reload(&self, settings: &str) {
        fs::write(&self.config, format!("{INTERVALS}{settings}")).expect("written");
        self.program.signal(Signal::HUP);
    }

    /// The present values of an expression.
    pub async fn values(&self, query: &str) -> anyhow::Result<Vec<f64>> {
        let url = Url::parse_with_params("http://localhost", [("query", query)])?;
        let path = format!("/api/v1/query?{}", url.query().unwrap_or_default());
        let answer: Value = self.api.get(&path).await?;
        let series = answer["data"]["result"].as_array().context("no result")?;
        let value = |one: &Value| Ok(one["value"][1].as_str().context("no value")?.parse()?);
        series.iter().map(value).collect()
    }

    /// Waits until an expression has these values.
    pub async fn shows(&self, query: &str, values: &[f64]) {
        eventually(query, GENEROUS, async || {
            same("the result", &self.values(query).await?.as_slice(), &values)
        })
        .await;
    }
}
