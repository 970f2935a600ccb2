//! `install`: copies a directory of `init` to `/etc` of its machine.
//!
//! - Only root can change the new files, and only the node can read its secrets.
//! - The settings belong to the machine: after the first time, only the seeds and the console's endpoints change.
//! - The files of another node or cluster, and a file that was changed on both sides, are refused before any write.

use std::path::{Path, PathBuf};

use ringmaster_shared::text;
use serde::Serialize;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{
    certificates::CA,
    layout::{BACKUP_TOKEN, CONFIG, CONSOLE_TOKEN, OF_RINGD, RINGD, RINGMASTER, SETTINGS, TLS_CA},
    read, refuse,
    settings::Settings,
    update::{self, Outcome, Update},
};
use crate::staged::{self, Rights};

const OVERWRITE: &str = "use --overwrite, which saves each file that it replaces as NAME.old";

#[derive(Debug, Clone)]
pub struct Request {
    /// The directory of a node, or that of the console.
    pub source: PathBuf,
    /// `/`, or the root of an image.
    pub root: PathBuf,
    /// Replace what would be refused or kept, and save it. The settings stay unless they are those of another node.
    pub overwrite: bool,
}

#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// `None` for the directory of the console.
    pub node_id: Option<String>,
    /// The machine had no settings of a node.
    pub is_first: bool,
    /// The files that were not up to date.
    pub files: Vec<Outcome>,
    /// Settings of the source that the machine has otherwise, and keeps.
    pub kept_settings: Vec<String>,
}

pub fn run(request: &Request) -> anyhow::Result<Report> {
    let etc = request.root.join("etc");
    let _lock = staged::lock(&etc)?;
    let install = Install { request, etc };
    let mut report = Report::default();
    let mut updates = Vec::new();
    if request.source.join(RINGD).exists() {
        updates.push(install.plan_node(&mut report)?);
    }
    updates.push(install.plan_console()?);
    if let Some(files) = update::conflicts(&updates) {
        return refuse(format!(
            "{files}: changed on this machine, and {} has another version. Make the change where you run `ringmaster \
             init`, and copy the directory again; or {OVERWRITE}",
            request.source.display()
        ));
    }
    for update in updates {
        report.files.extend(update.apply()?);
    }
    Ok(report)
}

struct Install<'a> {
    request: &'a Request,
    etc: PathBuf,
}

impl Install<'_> {
    fn plan_node(&self, report: &mut Report) -> anyhow::Result<Update> {
        let dir = self.etc.join(RINGD);
        let (mut settings, wanted) = self.settings(RINGD, SETTINGS)?;
        let Some(id) = wanted.node_id() else {
            return self.not_of_init(&format!("{RINGD}/{SETTINGS} has no node_id"));
        };
        let other = settings.node_id().filter(|other| *other != id);
        if let Some(other) = other.filter(|_| !self.request.overwrite) {
            return refuse(format!(
                "this machine has the settings of {other}, and {} is for {id}. Check the directory and the machine; \
                 or {OVERWRITE}",
                self.request.source.display()
            ));
        }
        let is_other = other.is_some();
        self.ensure_same_cluster(RINGD, TLS_CA)?;
        report.node_id = Some(id.to_owned());
        report.is_first = settings.node_id() != Some(id);

        let group = Some(self.group_of_ringd()?);
        let readable = |mode| Rights::Exactly { mode, group };
        let mut update = Update::of(&dir, readable(0o750), self.request.overwrite)?;
        for name in OF_RINGD {
            update.copy(name, &self.source(RINGD, name)?, readable(0o640))?;
        }
        // last: with its settings, the node can start
        if is_other {
            update.overwrite(SETTINGS, &wanted.bytes(), readable(0o640))?;
            return Ok(update);
        }
        if report.is_first {
            settings.fill_in(&wanted);
        }
        settings.set_seeds(&wanted.seeds());
        report.kept_settings = settings.differences(&wanted);
        update.edit(SETTINGS, &settings.bytes(), readable(0o640))?;
        Ok(update)
    }

    fn plan_console(&self) -> anyhow::Result<Update> {
        let (mut config, wanted) = self.settings(RINGMASTER, CONFIG)?;
        let Some(name) = wanted.default_cluster() else {
            return self.not_of_init(&format!("{RINGMASTER}/{CONFIG} has no default"));
        };
        self.ensure_same_cluster(RINGMASTER, CA)?;
        if !config.set_endpoints(name, &wanted.endpoints(name)) {
            config.fill_in(&wanted);
            // the files of an earlier default are replaced
            if self.request.overwrite {
                config.set_default_cluster(name);
            }
        }
        let mode = |mode| Rights::Exactly { mode, group: None };
        let dir = self.etc.join(RINGMASTER);
        let mut update = Update::of(&dir, mode(0o755), self.request.overwrite)?;
        for (name, rights) in [(CA, 0o644), (CONSOLE_TOKEN, 0o600), (BACKUP_TOKEN, 0o600)] {
            update.copy(name, &self.source(RINGMASTER, name)?, mode(rights))?;
        }
        update.edit(CONFIG, &config.bytes(), mode(0o644))?;
        Ok(update)
    }

    /// The file of the machine, which is empty if there is none, and that of the source.
    fn settings(&self, dir: &str, name: &str) -> anyhow::Result<(Settings, Settings)> {
        let within = |base: &Path| base.join(dir).join(name);
        let own = read(&within(&self.etc))?.unwrap_or_default();
        Ok((
            Settings::parse(&own, &within(&self.etc))?,
            Settings::parse(&self.source(dir, name)?, &within(&self.request.source))?,
        ))
    }

    /// A second run of `init` in another directory has other secrets, which would cut a running node off.
    fn ensure_same_cluster(&self, dir: &str, name: &str) -> anyhow::Result<()> {
        let path = self.etc.join(dir).join(name);
        let Some(own) = read(&path)?.filter(|_| !self.request.overwrite) else {
            return Ok(());
        };
        let cas = |pem: &[u8]| -> Vec<_> {
            CertificateDer::pem_slice_iter(text::strip_bom(pem))
                .flatten()
                .collect()
        };
        let new = cas(&self.source(dir, name)?);
        if cas(&own).iter().any(|ca| new.contains(ca)) {
            return Ok(());
        }
        refuse(format!(
            "{} is of another cluster: it has no CA of {}. Run `ringmaster init` in the directory of this cluster; or \
             {OVERWRITE}",
            self.request.source.display(),
            path.display()
        ))
    }

    fn source(&self, dir: &str, name: &str) -> anyhow::Result<Vec<u8>> {
        match read(&self.request.source.join(dir).join(name))? {
            Some(content) if !content.is_empty() => Ok(content),
            _ => self.not_of_init(&format!("{dir}/{name} is missing or empty")),
        }
    }

    fn not_of_init<T>(&self, why: &str) -> anyhow::Result<T> {
        refuse(format!(
            "{} is not a complete directory of a machine: {why}. Copy one that `ringmaster init` printed, such as \
             ring/nodes/node-1",
            self.request.source.display()
        ))
    }

    /// Reads the file, because the functions of the system know only the groups of `/`.
    fn group_of_ringd(&self) -> anyhow::Result<u32> {
        let path = self.etc.join("group");
        let groups = read(&path)?.unwrap_or_default();
        let number = |line: &str| line.strip_prefix("ringd:")?.split(':').nth(1)?.parse().ok();
        match String::from_utf8_lossy(&groups).lines().find_map(number) {
            Some(group) => Ok(group),
            None => refuse(format!(
                "{} has no group {RINGD}; install the package ringd first",
                path.display()
            )),
        }
    }
}
