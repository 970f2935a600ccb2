//! The two scripts that `deploy` runs on a machine: one inspects it, and one installs the files of its node.
//!
//! They need only a POSIX shell, `base64`, `flock` and the console of this release or the one before it.
//! Apart from constants, a script has only base64, so no name or content can become a command.

use std::path::Path;

use anyhow::Context;
use base64::{Engine, engine::general_purpose::STANDARD};
use ringmaster_shared::id::NodeId;

use super::{
    Request,
    report::TokenChanges,
    ssh::{Reported, Ssh},
};
use crate::setup::{
    certificates::CA,
    cluster_file::Machine,
    identity::Identity,
    install,
    layout::{MANIFEST, Manifest, RINGD, TOKENS, files_of_node},
    read,
    revisions::Revisions,
    revoked::{self, Revoked},
    tokens,
};

const PRELUDE: &str = r#"
umask 077
PATH=$PATH:/usr/local/bin
manifest=/etc/ringmaster/.machine.toml
encoded() { [ ! -e "$1" ] || base64 <"$1" | tr -d '\n'; }
fail() { echo "$1" >&2; exit 1; }
"#;

const INSPECT: &str = r#"
command -v ringmaster >/dev/null || fail "ringmaster is not installed; install the packages first"
report manifest "$(encoded $manifest)"
report ca "$(encoded /etc/ringd/tls/ca.crt)"
report tokens "$(encoded /etc/ringd/tokens.toml)"
report revoked "$(encoded /etc/ringmaster/.revoked)"
report sudo "${SUDO_UID:+yes}"
"#;

/// Where a script puts the directory of the node. Only root can write to `/run`, and it is in memory.
pub(super) const COPY: &str = "/run/ringmaster-deploy";

/// The next run removes a copy that SIGKILL has left.
const BEFORE_FILES: &str = r#"
exec 9>$copy.lock
flock 9
[ "$(encoded $manifest)" = "$inspected" ] || fail "another command has updated the machine meanwhile"
trap 'rm -rf $copy' EXIT
trap 'exit 1' HUP INT PIPE TERM
rm -rf $copy
mkdir -p $copy/ringd/tls $copy/ringmaster
"#;

/// A preview installs into a copy of the machine's files. It has no links, so that no write can leave it.
const COPY_MACHINE: &str = r#"
root=$copy/root
flags="$flags --root=$root"
mkdir -p $root/etc
for name in group ringd ringmaster; do
  [ ! -e /etc/$name ] || cp -RL /etc/$name $root/etc
done
"#;

/// Without the reload, a node still loads its files within 20 s.
const AFTER_FILES: &str = r#"
ringmaster install $copy --output json $flags >$copy/report
report installed "$(encoded $copy/report)"
service=$(systemctl is-active ringd 2>/dev/null || :)
[ "$service" != active ] || [ -n "$root" ] || systemctl reload ringd || :
report service "$service"
"#;

/// A machine before its update.
pub(super) struct Found {
    /// Of its last `install`.
    pub manifest: Option<Manifest>,
    manifest_file: Vec<u8>,
    /// The content of its tokens file.
    pub tokens: Vec<u8>,
    pub revoked: Revoked,
    needs_sudo: bool,
}

/// A machine after its update.
pub(super) struct Updated {
    /// At which its node should run.
    pub address: String,
    pub installed: install::Report,
    pub tokens: TokenChanges,
    /// The command that starts its node, if the service does not run.
    pub start: Option<String>,
}

/// What distinguishes the machines of this cluster from those of another.
pub(super) struct Marks {
    ca: Vec<u8>,
    identity: Identity,
    pub revisions: Revisions,
}

impl Marks {
    pub fn of(dir: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            ca: read(&dir.join(CA))?.unwrap_or_default(),
            identity: Identity::of(dir)?,
            revisions: Revisions::read(dir)?,
        })
    }

    /// A machine without a CA or tokens fits every cluster.
    fn fit(&self, machine: &Found, ca: &[u8]) -> bool {
        let hashes: Vec<String> = tokens::hashes(&machine.tokens).into_values().collect();
        let has_own_tokens = match &machine.manifest {
            // it was set up by hand, before `init` created the tokens of the consoles
            None => self.identity.shares_a_token(&hashes),
            Some(manifest) => {
                // it may have been down while those tokens were replaced
                let is_own_revision =
                    manifest.checksum.is_some() && self.revisions.include(manifest);
                is_own_revision || self.identity.has_console_in(&hashes, &machine.revoked)
            }
        };
        (ca.is_empty() || install::share_a_ca(ca, &self.ca))
            && (hashes.is_empty() || has_own_tokens)
    }
}

/// Fails for the machine of another node or cluster, which `--overwrite` must not take over.
pub(super) async fn inspect(
    ssh: &Ssh,
    host: &str,
    id: &NodeId,
    marks: &Marks,
) -> Result<Found, String> {
    const IF_MEANT: &str =
        "check the address, or copy the files by hand and run `ringmaster install --overwrite`";
    let reported = ssh.run(host, &[PRELUDE, INSPECT].concat()).await?;
    let manifest_file = file(&reported, "manifest")?;
    let found = Found {
        // `install` refuses a damaged manifest, unless it may overwrite it
        manifest: toml::from_slice(&manifest_file).ok(),
        manifest_file,
        tokens: file(&reported, "tokens")?,
        revoked: Revoked::parse(&file(&reported, "revoked")?)
            .map_err(|why| format!("cannot read /etc/ringmaster/.revoked: {why}"))?,
        needs_sudo: reported.get("sudo").is_some_and(|used| !used.is_empty()),
    };
    if !marks.fit(&found, &file(&reported, "ca")?) {
        return Err(format!("{host} belongs to another cluster; {IF_MEANT}"));
    }
    let own_id = found.manifest.as_ref().and_then(|own| own.node_id.as_ref());
    if let Some(other) = own_id.filter(|own| *own != id) {
        return Err(format!(
            "{host} has the files of {other}; {IF_MEANT}, and move the data of {other} away before the start"
        ));
    }
    Ok(found)
}

/// Installs the directory `source`, unless the machine has changed since it was `found`.
pub(super) async fn install(
    request: &Request,
    machine: &Machine,
    found: &Found,
    source: &Path,
    revoked: &Revoked,
) -> Result<Updated, String> {
    let script = install_script(found, source, revoked, request);
    let script = script.map_err(|why| format!("{why:#}"))?;
    let new_tokens = read(&source.join(RINGD).join(TOKENS)).map_err(|why| format!("{why:#}"))?;
    let in_original = |text: &str| text.replace(&format!("{COPY}/root/"), "/");
    let reported = request.ssh.run(&machine.host, &script).await;
    let reported = reported.map_err(|why| in_original(&why))?;
    let installed = in_original(&String::from_utf8_lossy(&file(&reported, "installed")?));
    let installed: install::Report = serde_json::from_str(&installed)
        .map_err(|why| format!("cannot read the report of `ringmaster install`: {why}"))?;
    let service = reported.get("service").map(String::as_str);
    let is_stopped = installed.is_first || matches!(service, Some("inactive" | "failed"));
    let sudo = if found.needs_sudo { "sudo " } else { "" };
    let start = format!("{sudo}systemctl enable --now ringd");
    let mut written = installed.files.iter().filter(|file| file.is_written());
    let new_tokens = new_tokens.filter(|_| written.any(|file| file.path.ends_with(TOKENS)));
    let [old, new] = [&found.tokens, new_tokens.as_ref().unwrap_or(&found.tokens)]
        .map(|file| tokens::entries(file).unwrap_or_default());
    Ok(Updated {
        address: machine.address(),
        installed,
        tokens: TokenChanges::between(&old, &new, |name| revoked.has_only_name(name)),
        start: is_stopped.then(|| request.ssh.command_line(&machine.host, &start)),
    })
}

fn install_script(
    found: &Found,
    source: &Path,
    revoked: &Revoked,
    request: &Request,
) -> anyhow::Result<String> {
    let inspected = STANDARD.encode(&found.manifest_file);
    let flags = if request.overwrite { "--overwrite" } else { "" };
    let write = |name: &str, content: &[u8]| {
        let content = STANDARD.encode(content);
        format!("base64 -d >$copy/{name} <<'END_OF_FILE'\n{content}\nEND_OF_FILE\n")
    };
    let mut script =
        format!("{PRELUDE}copy={COPY} root= inspected={inspected} flags={flags}{BEFORE_FILES}");
    if request.dry_run {
        script += COPY_MACHINE;
    }
    for name in files_of_node().chain([MANIFEST.to_owned()]) {
        let path = source.join(&name);
        let content = read(&path)?.with_context(|| format!("{} is missing", path.display()))?;
        script += &write(&name, &content);
    }
    Ok(script + &write(revoked::LIST, revoked.text().as_bytes()) + AFTER_FILES)
}

/// A file that a script has reported; empty if the machine lacks it.
fn file(reported: &Reported, name: &str) -> Result<Vec<u8>, String> {
    let content = reported
        .get(name)
        .and_then(|text| STANDARD.decode(text).ok());
    content.ok_or_else(|| format!("the output of the machine lacks its report \"{name}\""))
}
