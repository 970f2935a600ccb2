//! The tokens of a node, and what each may do. Pure.
//!
//! The hash of a token is looked up, so no secret is compared byte by byte. Tokens are long and random, so a slow hash
//! would protect nothing.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ringmaster_shared::{
    api::{health::ExpiringToken, tokens::TokenInfo},
    tokens_file::{self, Entry, Hash, NAMED_MAX, Rights, TokensError},
};
use tokio_util::sync::CancellationToken;

use super::{expiry::is_token_reported, last_use::LastUse};

/// What a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'a> {
    /// Any valid token.
    Observe,
    Operate,
    Read(&'a str),
    Write(&'a str),
    /// All keys that begin with this.
    List(&'a str),
}

/// One client.
#[derive(Debug)]
pub struct Token {
    pub name: String,
    pub rights: Rights,
    fingerprint: String,
    /// When this node first loaded it.
    loaded: Timestamp,
    pub last_use: LastUse,
    /// The file has no such field, so this is when it was written, as of the first load that had this token.
    valid_from: Timestamp,
    /// The first moment at which it is not valid.
    expires: Option<Timestamp>,
    /// When a client last sent it after that.
    last_refused: Mutex<Option<Timestamp>>,
    /// Cancelled when it is not in the file any more, or has other rights.
    pub revoked: CancellationToken,
}

#[derive(Debug, Default)]
pub struct Tokens {
    by_hash: HashMap<Hash, Arc<Token>>,
    summary: String,
}

impl Token {
    fn is_same(&self, other: &Self) -> bool {
        (&self.name, &self.rights, self.expires) == (&other.name, &other.rights, other.expires)
    }

    /// `None` if it may read all keys.
    pub fn readable_prefixes(&self) -> Option<Vec<String>> {
        let Rights { read, write, .. } = &self.rights;
        (!self.rights.operate).then(|| [&read[..], write].concat())
    }

    pub fn allows(&self, need: Need<'_>) -> bool {
        match need {
            Need::Observe => true,
            Need::Operate => self.rights.operate,
            Need::Read(key) | Need::List(key) => self.rights.may_read(key),
            Need::Write(key) => self.rights.may_write(key),
        }
    }
}

impl Tokens {
    pub fn named(&self, name: &str) -> Option<Arc<Token>> {
        self.by_hash
            .values()
            .find(|token| token.name == name)
            .cloned()
    }

    pub fn parse(text: &str, written: Timestamp, now: Timestamp) -> Result<Self, TokensError> {
        let entries = tokens_file::parse(text)?;
        if entries.is_empty() {
            return Err(TokensError::Empty);
        }
        let summary = tokens_file::summary(&entries);
        let token = |entry: Entry| {
            let token = Token {
                fingerprint: entry.fingerprint(),
                loaded: now,
                last_use: LastUse::default(),
                name: entry.name,
                rights: entry.rights,
                valid_from: written,
                expires: entry.expires,
                last_refused: Mutex::default(),
                revoked: CancellationToken::new(),
            };
            (entry.hash, Arc::new(token))
        };
        let by_hash = entries.into_iter().map(token).collect();
        Ok(Self { by_hash, summary })
    }

    /// See [`tokens_file::summary`].
    pub fn summary(&self) -> &str {
        &self.summary
    }

    /// The token of a client, unless it has expired.
    pub fn find(&self, secret: &str, now: Timestamp) -> Option<Arc<Token>> {
        let hash = digest(&SHA256, secret.as_bytes());
        let token = self.by_hash.get(hash.as_ref())?;
        if token.expires.is_some_and(|end| end <= now) {
            *token.last_refused.lock() = Some(now);
            return None;
        }
        token.last_use.note(now);
        Some(Arc::clone(token))
    }

    pub fn list(&self, now: Timestamp) -> Vec<TokenInfo> {
        let info = |token: &Arc<Token>| TokenInfo {
            name: token.name.clone(),
            fingerprint: token.fingerprint.clone(),
            rights: token.rights.clone(),
            expires: token.expires,
            last_use: token.last_use.as_of(now),
            tracked_since: token.loaded,
            nodes: Vec::new(),
        };
        self.by_hash.values().map(info).collect()
    }

    /// The tokens to warn of, the earliest end first.
    pub fn expiring(&self, now: Timestamp) -> Vec<ExpiringToken> {
        let reported = self.by_hash.values().filter_map(|token| {
            let expires = token.expires?;
            is_token_reported(token.valid_from, expires, *token.last_refused.lock(), now)
                .then_some((expires, &token.name))
        });
        let first = reported
            .collect::<BTreeSet<_>>()
            .into_iter()
            .take(NAMED_MAX);
        first
            .map(|(expires, name)| ExpiringToken {
                name: name.clone(),
                expires,
            })
            .collect()
    }

    /// Ends what expired tokens began.
    pub fn revoke_expired(&self, now: Timestamp) {
        let expired = |token: &&Arc<Token>| token.expires.is_some_and(|end| end <= now);
        for token in self.by_hash.values().filter(expired) {
            token.revoked.cancel();
        }
    }

    /// Ends what was allowed by tokens that `newer` lacks, or gives other rights. Those that stay the same keep
    /// what they began.
    pub fn replace_by(&self, newer: &mut Self) {
        for (hash, old) in &self.by_hash {
            match newer.by_hash.get_mut(hash) {
                Some(new) if new.is_same(old) => {
                    *new = Arc::clone(old);
                }
                _ => old.revoked.cancel(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// SHA-256 of "abc" (FIPS 180-2).
    const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    fn parse(text: &str) -> Result<Tokens, TokensError> {
        Tokens::parse(text, Timestamp::UNIX_EPOCH, Timestamp::UNIX_EPOCH)
    }

    fn token(rights: &str) -> Arc<Token> {
        let tokens = parse(&format!("[shop]\nsha256 = \"{ABC}\"\n{rights}"));
        let found = tokens.expect("valid").find("abc", Timestamp::UNIX_EPOCH);
        found.expect("the hash is that of the token")
    }

    #[test]
    fn rights_are_by_prefix_and_writing_includes_reading() {
        let shop = token("read = [\"config:\"]\nwrite = [\"shop:\", \"cart:\"]");
        let cases = [
            (Need::Observe, true),
            (Need::Operate, false),
            (Need::Read("config:a"), true),
            (Need::Write("config:a"), false),
            (Need::Write("cart:1"), true),
            (Need::Read("cart:1"), true),
            (Need::Read("other"), false),
            (Need::List("cart:"), true),
            (Need::List("cart:1"), true),
            // would show the keys of others
            (Need::List("car"), false),
            (Need::List(""), false),
        ];
        for (need, allowed) in cases {
            assert_eq!(shop.allows(need), allowed, "{need:?}");
        }
        let all = token("read = [\"\"]");
        assert!(all.allows(Need::List("")) && !all.allows(Need::Write("a")));
        let observer = token("");
        assert!(observer.allows(Need::Observe) && !observer.allows(Need::Read("a")));
        let operator = token("operate = true");
        assert!(operator.allows(Need::Operate) && operator.allows(Need::Write("a")));
    }

    #[test]
    fn a_token_is_valid_through_its_last_day() {
        let text = format!("[a]\nsha256 = \"{ABC}\"\nexpires = 2027-06-30");
        let tokens = parse(&text).expect("valid");
        let found = |at: &str| tokens.find("abc", at.parse().expect("a time")).is_some();
        assert!(found("2027-06-30T23:59:59Z"));
        assert!(!found("2027-07-01T00:00:00Z"));
        assert!(tokens.find("abd", Timestamp::UNIX_EPOCH).is_none());
        let token = tokens.find("abc", Timestamp::UNIX_EPOCH).expect("valid");
        for (at, ended) in [
            ("2027-06-30T23:59:59Z", false),
            ("2027-07-01T00:00:00Z", true),
        ] {
            tokens.revoke_expired(at.parse().expect("a time"));
            assert_eq!(token.revoked.is_cancelled(), ended, "{at}");
        }
    }

    #[test]
    fn a_short_token_is_reported_in_its_last_quarter_even_if_the_file_changes() {
        let text = format!("[a]\nsha256 = \"{ABC}\"\nexpires = 2027-06-30");
        let time = |text: &str| text.parse::<Timestamp>().expect("a time");
        let written = |at| Tokens::parse(&text, time(at), time(at)).expect("valid");
        let first = written("2027-06-28T00:00:00Z");
        let mut tokens = written("2027-06-30T05:00:00Z");
        first.replace_by(&mut tokens);
        for (at, reported) in [("2027-06-30T05:59:00Z", 0), ("2027-06-30T06:00:00Z", 1)] {
            assert_eq!(tokens.expiring(time(at)).len(), reported, "{at}");
        }
    }

    #[test]
    fn a_token_is_reported_in_its_last_week_and_then_only_while_it_is_sent() {
        let text = format!("[a]\nsha256 = \"{ABC}\"\nexpires = 2027-06-30");
        let tokens = parse(&text).expect("valid");
        for (at, is_sent, reported) in [
            ("2027-06-23T23:00:00Z", true, 0),
            ("2027-06-24T01:00:00Z", false, 1),
            ("2027-06-30T23:59:00Z", true, 1),
            ("2027-07-01T00:00:00Z", false, 0),
            ("2028-01-01T00:00:00Z", true, 1),
            ("2028-01-01T00:59:00Z", false, 1),
            ("2028-01-01T01:00:00Z", false, 0),
        ] {
            let now = at.parse().expect("a time");
            if is_sent {
                tokens.find("abc", now);
            }
            assert_eq!(tokens.expiring(now).len(), reported, "{at}");
        }
    }

    #[test]
    fn invalid_files_are_refused_without_a_word_of_their_content() {
        let refused = |text: &str| parse(text).expect_err(text);
        assert_eq!(refused("# none\n"), TokensError::Empty);
        let twice = format!(
            "[a]\nsha256 = \"{ABC}\"\n[b]\nsha256 = \"{}\"",
            ABC.to_uppercase()
        );
        assert_eq!(refused(&twice), TokensError::Twice("a".into(), "b".into()));
        assert_eq!(refused("# a\n[a"), TokensError::Syntax(2));
        let secret = "ringmaster_c2VjcmV0";
        for text in [
            format!("[a]\nsha256 = \"{secret}\""),
            format!("[a]\nsha256 = {secret}"),
            format!("a = \"{secret}\""),
            format!("[{secret}]\nsha256 = \"{ABC}\""),
            format!("[a]\nsha256 = \"{ABC}\"\noperate = \"{secret}\""),
            format!("[a]\nsha256 = \"{ABC}\"\nread = \"{secret}\""),
            format!("[a]\nsha256 = \"{ABC}\"\nread = [\"a\", 1]"),
            format!("[a]\nsha256 = \"{ABC}\"\n{secret} = 1"),
            format!("[a]\nsha256 = \"{ABC}\"\nexpires = 2027-06-30T00:00:00Z"),
            "[a]\nread = []".to_owned(),
            secret.to_owned(),
        ] {
            let why = refused(&text).to_string();
            assert!(!why.contains("c2Vj"), "{why}");
        }
    }

    fn summary(text: &str) -> String {
        parse(text).expect(text).summary().to_owned()
    }

    #[test]
    fn the_summary_follows_what_a_file_allows_and_not_its_spelling() {
        let other = ABC.replace('b', "c");
        let a = |rights: &str| format!("[a]\nsha256 = \"{ABC}\"\n{rights}\n");
        let b = format!("[b]\nsha256 = \"{other}\"\noperate = true\n");
        let rights = "read = ['x', 'y']\nwrite = ['w']";
        let plain = summary(&(a(rights) + &b));
        let verbose = "operate = false\nwrite = ['w1', 'w']\nread = ['y', 'w2', 'x', 'xx', 'y']";
        let verbose = a(verbose).replace(ABC, &ABC.to_uppercase());
        assert_eq!(
            summary(&format!("# ours\n{b}read = ['z']\n{verbose}")),
            plain
        );
        assert!(!plain.contains(&ABC[..8]), "{plain}");

        let changed = [
            a(rights),
            a(rights).replace(ABC, &ABC.replace('a', "d")) + &b,
            a(rights).replace("[a]", "[c]") + &b,
            a("read = ['x']\nwrite = ['w', 'y']") + &b,
            a("read = ['xread y']\nwrite = ['w']") + &b,
            a("read = ['x', 'y', 'w']") + &b,
            a("operate = true") + &b,
            a(&format!("{rights}\nexpires = 2027-06-30")) + &b,
        ];
        let mut seen = BTreeSet::from([plain]);
        for text in changed {
            assert!(seen.insert(summary(&text)), "{text}");
        }
    }

    #[test]
    fn the_summary_of_many_tokens_is_short() {
        let of = |count: usize| {
            let tables = (0..count).map(|n| format!("[t{n}]\nsha256 = \"{n:064}\""));
            summary(&tables.collect::<Vec<_>>().join("\n"))
        };
        assert_eq!(of(NAMED_MAX).split(' ').count(), NAMED_MAX);
        assert_eq!(of(500).split(' ').count(), 1);
        assert_ne!(of(500), of(501));
    }

    #[test]
    fn the_last_use_survives_a_reload_and_is_now_while_a_stream_is_open() {
        let text = format!("[a]\nsha256 = \"{ABC}\"");
        let at = |second| Timestamp::from_second(second).expect("valid");
        let old = Tokens::parse(&text, at(1), at(10)).expect("valid");
        assert_eq!(old.list(at(20))[0].last_use, None);
        let token = old.find("abc", at(30)).expect("found");
        let mut new = Tokens::parse(&text, at(40), at(40)).expect("valid");
        old.replace_by(&mut new);
        let listed = &new.list(at(50))[0];
        assert_eq!(
            (listed.last_use, listed.tracked_since),
            (Some(at(30)), at(10))
        );
        let stream = token.last_use.open_stream();
        assert_eq!(new.list(at(60))[0].last_use, Some(at(60)));
        let before = Timestamp::now().as_second();
        drop(stream);
        assert!(new.list(at(70))[0].last_use >= Some(at(before)));
    }

    #[test]
    fn only_changed_tokens_lose_what_they_began() {
        let parse = |rights: &str| {
            let other = ABC.replace('b', "c");
            let text = format!("[a]\nsha256 = \"{ABC}\"\n{rights}\n[b]\nsha256 = \"{other}\"");
            parse(&text).expect("valid")
        };
        let find = |tokens: &Tokens| tokens.find("abc", Timestamp::UNIX_EPOCH).expect("found");
        let old = parse("read = [\"a\"]");
        let began = find(&old);
        let mut same = parse("read = [\"a\"]");
        old.replace_by(&mut same);
        assert!(!began.revoked.is_cancelled());
        let mut fewer = parse("");
        same.replace_by(&mut fewer);
        assert!(began.revoked.is_cancelled());
        assert!(!find(&fewer).revoked.is_cancelled());
    }
}
