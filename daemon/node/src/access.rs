//! What connections to this node have to prove: TLS, certificates of nodes, and tokens of clients.
//!
//! The files can be replaced while the node runs ([`renewal`]).

mod expiry;
pub mod last_use;
pub mod refusals;
mod renewal;
pub mod tokens;

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use jiff::Timestamp;
use parking_lot::Mutex;
use ringd_base::{failure::Failure, identity::IdentityStore};
use ringd_rpc::tls::{Certificates, Tls, TlsFiles};
use ringmaster_shared::{
    api::{health::AccessStatus, tokens::TokenInfo},
    text,
};

use crate::config::Config;
use expiry::Lapse;
use refusals::{Missing, Refusals};
use renewal::Renewal;
use tokens::{Token, Tokens};

pub use renewal::NotLoaded;

const CLIENTS_REFUSE: &str = "clients such as curl may refuse this node";

/// The access rules of this process.
#[derive(Default)]
pub struct Access {
    /// `None`: connections are not encrypted.
    pub tls: Option<Tls>,
    certificates: Option<Watched<TlsFiles>>,
    login: Option<Login>,
}

struct Login {
    tokens: ArcSwap<Tokens>,
    file: Watched<Vec<u8>>,
    refusals: Refusals,
}

struct Watched<C> {
    path: PathBuf,
    renewal: Mutex<Renewal<C>>,
}

/// For the views.
#[derive(Debug, Clone, Default)]
pub struct AccessSnapshot {
    pub status: AccessStatus,
    pub not_loaded: Vec<NotLoaded>,
    /// Other machines reach the port.
    pub listens_to_network: bool,
}

impl Access {
    /// Reads the files that the settings name, and changes nothing. `was_enforced`: in the last run.
    pub fn open(config: &Config, has_keys: bool, was_enforced: bool) -> Result<Self, Failure> {
        let settings = &config.access;
        let Some(dir) = &settings.tls_dir else {
            return without_tls(config, was_enforced).map_or(Ok(Self::default()), Err);
        };
        let enforced = settings.enforce.unwrap_or(true);
        let verify = config.encryption.verify;
        if enforced && !(has_keys && verify.incoming && verify.outgoing) {
            let why = "--tls-dir protects TCP, and gossip uses UDP: add --gossip-keyring-file with both verify settings on, or --enforce-access=false while they are introduced (docs/operations/access.md)";
            return Err(Failure::Usage(why.into()));
        }
        if enforced && settings.tokens_file.is_none() {
            let why = "--tls-dir proves who the nodes are, and clients need tokens: add --tokens-file, or --enforce-access=false while it is introduced (docs/operations/access.md)";
            return Err(Failure::Usage(why.into()));
        }
        let (files, tls) = read_tls(dir, enforced)?;
        let login = settings.tokens_file.as_deref().map(Login::open);
        Ok(Self {
            tls: Some(tls),
            certificates: Some(Watched::new(dir, files)),
            login: login.transpose()?,
        })
    }

    pub fn is_enforced(&self) -> bool {
        self.tls.as_ref().is_some_and(Tls::is_enforced)
    }

    pub fn has_login(&self) -> bool {
        self.login.is_some()
    }

    /// The token of a client, if it is valid.
    pub fn token(&self, secret: &str, now: Timestamp) -> Option<Arc<Token>> {
        self.login.as_ref()?.tokens.load().find(secret, now)
    }

    pub fn token_named(&self, name: &str) -> Option<Arc<Token>> {
        self.login.as_ref()?.tokens.load().named(name)
    }

    /// The tokens in use, with their last use on this node.
    pub fn token_list(&self, now: Timestamp) -> Vec<TokenInfo> {
        let of_login = |login: &Login| login.tokens.load().list(now);
        self.login.as_ref().map(of_login).unwrap_or_default()
    }

    /// The [summary](Tokens::summary) of the tokens in use.
    pub fn token_summary(&self) -> Option<String> {
        Some(self.login.as_ref()?.tokens.load().summary().to_owned())
    }

    /// Records a request that enforced access would refuse.
    pub fn note_refused(&self, token: Option<&str>, from: Option<IpAddr>, missing: Missing) {
        if let Some(login) = &self.login {
            login.refusals.note(token, from, missing, Timestamp::now());
        }
    }

    /// What an operator should know although the node starts.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(certificates) = self.tls.as_ref().map(Tls::certificates) {
            let lapse = Lapse::of(&certificates.chain, Timestamp::now());
            warnings.extend(lapse.map(|Lapse { for_nodes, why }| {
                let refusing = if for_nodes { "other nodes" } else { "clients" };
                format!("{refusing} refuse this node until --tls-dir has new files: {why}")
            }));
            warnings.extend(expiry::ends_soon(&certificates.chain, Timestamp::now()));
            let flaw = certificates.flaw.as_ref();
            warnings.extend(flaw.map(|flaw| format!("{CLIENTS_REFUSE}: {flaw}")));
        }
        let ca_key = self
            .certificates
            .as_ref()
            .map(|dir| dir.path.join("ca.key"));
        if let Some(key) = ca_key.filter(|key| key.exists()) {
            let key = key.display();
            warnings.push(format!(
                "{key} can make certificates for any node: keep it offline"
            ));
        }
        warnings
    }

    /// Why a restart with the certificates on disk would cut this node off. `ringd --check` cannot know that, because
    /// it lacks those in use.
    pub fn restart_would_cut_off(&self) -> Option<String> {
        let files = TlsFiles::read(&self.certificates.as_ref()?.path).ok()?;
        splits_cluster(
            &self.tls.as_ref()?.certificates(),
            &Certificates::of(&files).ok()?,
        )
    }

    /// Records the rule for the next start.
    pub fn begin(&self, identity: &IdentityStore) -> Result<(), Failure> {
        let written = identity.set_access_enforced(self.is_enforced());
        written.map_err(|e| Failure::Failed(format!("{e:#}")))?;
        for warning in self.warnings() {
            tracing::warn!("{warning}");
        }
        Ok(())
    }

    pub fn snapshot(&self, config: &Config) -> AccessSnapshot {
        let mut snapshot = AccessSnapshot {
            listens_to_network: !config.bind.is_loopback(),
            ..AccessSnapshot::default()
        };
        let Some(tls) = &self.tls else {
            return snapshot;
        };
        let certificates = tls.certificates();
        snapshot.not_loaded =
            Vec::from_iter(self.certificates.as_ref().and_then(Watched::not_loaded));
        snapshot.status = AccessStatus {
            tls: true,
            login: self.has_login(),
            enforced: tls.is_enforced(),
            certificate_expires: Some(certificates.chain.expires()),
            chain: expiry::of_chain(&certificates.chain),
            plain_nodes: tls.plain_nodes(),
            ..AccessStatus::default()
        };
        if let Some(login) = &self.login {
            snapshot.not_loaded.extend(login.file.not_loaded());
            snapshot.status.expiring_tokens = login.tokens.load().expiring(Timestamp::now());
            if !tls.is_enforced() {
                snapshot.status.insufficient = login.refusals.list();
            }
        }
        snapshot
    }

    /// Looks at the certificates once. Returns when new ones expire, if they are in use from now on.
    pub(crate) fn look_at_certificates(&self, at_once: bool) -> Option<Timestamp> {
        let (tls, watched) = (self.tls.as_ref()?, self.certificates.as_ref()?);
        let read = TlsFiles::read(&watched.path).map_err(|e| e.to_string());
        let load = |files: &TlsFiles| better(tls, files);
        let new = watched
            .renewal
            .lock()
            .look(read, at_once, Timestamp::now(), load)?;
        if let Some(flaw) = &new.flaw {
            tracing::warn!("{CLIENTS_REFUSE}: {flaw}");
        }
        let expires = new.chain.expires();
        tls.replace(new);
        Some(expires)
    }

    pub(crate) fn look_at_tokens(&self, at_once: bool) {
        let Some(login) = &self.login else { return };
        login.tokens.load().revoke_expired(Timestamp::now());
        let read = ringd_base::permissions::read(&login.file.path).map_err(|e| {
            let why = file_error(&login.file.path, &e);
            format!("{why}; removed tokens stay valid, and the next start will fail")
        });
        let load = |bytes: &Vec<u8>| parse_tokens(&login.file.path, bytes);
        let new = login
            .file
            .renewal
            .lock()
            .look(read, at_once, Timestamp::now(), load);
        if let Some(mut new) = new {
            login.tokens.load().replace_by(&mut new);
            login.tokens.store(Arc::new(new));
            tracing::info!("the tokens in {} are in use", login.file.path.display());
        }
    }
}

impl Login {
    fn open(path: &Path) -> Result<Self, Failure> {
        let unusable = |why: String| Failure::Usage(format!("--tokens-file: {why}"));
        let bytes =
            ringd_base::permissions::read(path).map_err(|e| unusable(file_error(path, &e)))?;
        let tokens = parse_tokens(path, &bytes).map_err(unusable)?;
        Ok(Self {
            tokens: ArcSwap::from_pointee(tokens),
            file: Watched::new(path, bytes),
            refusals: Refusals::default(),
        })
    }
}

impl<C: PartialEq> Watched<C> {
    fn new(path: &Path, used: C) -> Self {
        Self {
            path: path.to_owned(),
            renewal: Mutex::new(Renewal::new(used)),
        }
    }

    fn not_loaded(&self) -> Option<NotLoaded> {
        self.renewal.lock().not_loaded.clone()
    }
}

fn file_error(path: &Path, why: &dyn std::fmt::Display) -> String {
    format!("{} cannot be used: {why}", path.display())
}

fn parse_tokens(path: &Path, bytes: &[u8]) -> Result<Tokens, String> {
    use std::os::unix::fs::MetadataExt;
    let found = std::fs::metadata(path).map_err(|e| file_error(path, &e))?;
    if found.mode() & 0o022 != 0 {
        let why = "other users could add a token (run chmod go-w on it)";
        return Err(file_error(path, &why));
    }
    let text = text::decode(bytes).map_err(|e| file_error(path, &e))?;
    let written = Timestamp::from_second(found.mtime()).unwrap_or_default();
    let now = Timestamp::now();
    // the file may come from a machine whose clock is ahead
    Tokens::parse(text, written.min(now), now).map_err(|e| file_error(path, &e))
}

/// The certificates alone, for a connection before the node starts.
pub(crate) fn tls_of(config: &Config) -> Result<Option<Tls>, Failure> {
    let enforced = config.access.enforce.unwrap_or(true);
    let dir = config.access.tls_dir.as_deref();
    dir.map(|dir| Ok(read_tls(dir, enforced)?.1)).transpose()
}

fn read_tls(dir: &Path, enforced: bool) -> Result<(TlsFiles, Tls), Failure> {
    let unusable = |why: String| Failure::Usage(format!("--tls-dir: {why}"));
    let files = TlsFiles::read(dir).map_err(|e| unusable(e.to_string()))?;
    let certificates = Certificates::of(&files).map_err(|e| unusable(e.to_string()))?;
    Ok((files, Tls::new(certificates, enforced)))
}

fn without_tls(config: &Config, was_enforced: bool) -> Option<Failure> {
    let settings = &config.access;
    let why = if settings.tokens_file.is_some() {
        "--tokens-file needs --tls-dir: without it, any program could connect as a node and needs no token"
    } else if settings.enforce == Some(true) {
        "--enforce-access needs --tls-dir"
    } else if was_enforced && settings.enforce.is_none() {
        "this node refused connections without TLS so far, and --tls-dir is missing; to accept everything that reaches its port, add --enforce-access=false"
    } else {
        return None;
    };
    Some(Failure::Usage(why.into()))
}

/// Refuses certificates that nodes or clients would refuse, unless those in use are no better.
fn better(tls: &Tls, files: &TlsFiles) -> Result<Certificates, String> {
    let new = Certificates::of(files).map_err(|e| e.to_string())?;
    let old = tls.certificates();
    let lapse = |certificates: &Certificates| Lapse::of(&certificates.chain, Timestamp::now());
    let in_use = lapse(&old).map(|lapse| lapse.for_nodes);
    if let Some(why) = splits_cluster(&old, &new) {
        return Err(why);
    }
    match lapse(&new) {
        Some(lapse) if Some(lapse.for_nodes) > in_use => Err(lapse.why),
        _ => Ok(new),
    }
}

/// Why other nodes would refuse `new`, although they accept `old`. cert-manager may give an issuing CA a new key on its
/// own.
fn splits_cluster(old: &Certificates, new: &Certificates) -> Option<String> {
    let issuer = old.unknown_issuer(new)?;
    Lapse::of(&old.chain, Timestamp::now()).is_none().then(|| {
        format!(
            "tls.crt is from a new issuing CA ({issuer}), which other nodes would refuse; \
             add the old and the new issuing CA to ca.crt of all nodes"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use test_base::openssl::Openssl;

    use super::*;
    use crate::config::tests::config;

    #[test]
    #[ignore = "needs openssl"]
    fn a_new_issuing_ca_is_loaded_only_after_it_was_listed() {
        let openssl = Openssl::new();
        openssl.root("root", "");
        for ca in ["old", "new"] {
            openssl.intermediate(ca, "root", "-subj /CN=issuing");
            openssl.node(&format!("of-{ca}"), ca, "");
        }
        let files = |issuer: &str, trusted: &str| {
            for (name, sources) in [
                ("tls.crt", format!("of-{issuer}.crt {issuer}.crt")),
                ("tls.key", format!("of-{issuer}.key")),
                ("ca.crt", trusted.to_owned()),
            ] {
                fs::write(openssl.path(name), openssl.bytes(&sources)).expect("written");
                fs::set_permissions(openssl.path(name), fs::Permissions::from_mode(0o600))
                    .expect("private");
            }
            TlsFiles::read(&openssl.path("")).expect("readable")
        };
        let using = |files| Tls::new(Certificates::of(&files).expect("usable"), true);
        let (root, all) = ("root.crt", "root.crt old.crt new.crt");
        let tls = using(files("old", root));
        better(&tls, &files("old", root)).expect("the same CA");
        let why = better(&tls, &files("new", root)).expect_err("not listed");
        assert!(why.contains("new issuing CA"), "{why}");
        better(&tls, &files("new", all)).expect("listed with the certificate");
        better(&using(files("old", all)), &files("new", root)).expect("listed before");
    }

    /// Settings, whether there are gossip keys, whether access was enforced, and the flag that the refusal names.
    type Case<'a> = (&'a [(&'a str, &'a str)], bool, bool, Option<&'a str>);

    #[test]
    fn incomplete_settings_are_refused() {
        let cases: [Case; 8] = [
            (&[], false, false, None),
            (&[], false, true, Some("--enforce-access=false")),
            (&[("enforce_access", "false")], false, true, None),
            (
                &[("enforce_access", "true")],
                false,
                false,
                Some("--tls-dir"),
            ),
            (&[("tokens_file", "t")], false, false, Some("--tls-dir")),
            (
                &[("tls_dir", "d")],
                false,
                false,
                Some("--gossip-keyring-file"),
            ),
            (&[("tls_dir", "d")], true, false, Some("--tokens-file")),
            // as far as its files
            (
                &[("tls_dir", "/no/dir"), ("enforce_access", "no")],
                false,
                false,
                Some("/no/dir"),
            ),
        ];
        for (settings, has_keys, was_enforced, named) in cases {
            let mut all = vec![("node_id", "a")];
            all.extend(settings);
            let config = config(&all).expect("valid");
            let refused = Access::open(&config, has_keys, was_enforced).err();
            match (refused, named) {
                (None, None) => {}
                (Some(Failure::Usage(why)), Some(named)) => {
                    assert!(why.contains(named), "{settings:?}: {why}");
                }
                (refused, _) => panic!("{settings:?}: {refused:?}"),
            }
        }
    }
}
