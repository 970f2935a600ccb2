//! The directory of `init` after a checkout or a merge.

use super::*;
use crate::setup::{
    git::{list_lines, with_crlf, with_lf},
    layout::Manifest,
    revisions::Revisions,
    tokens::{Grant, create},
};

fn add_token(site: &Site, name: &str) {
    create(&site.path("ring/tokens.toml"), &Grant::standard(name)).expect("added");
}

fn manifest(site: &Site) -> Manifest {
    toml::from_str(&site.read("ring/nodes/node-1/machine.toml")).expect("valid")
}

fn files(site: &Site) -> BTreeMap<PathBuf, Vec<u8>> {
    let all = tree(&site.path("ring")).into_iter();
    all.filter(|(path, _)| path.is_file())
        .map(|(path, entry)| (path, entry.content))
        .collect()
}

fn check_out(files: &BTreeMap<PathBuf, Vec<u8>>, convert: fn(&[u8]) -> Vec<u8>) {
    for (path, content) in files {
        fs::write(path, convert(content)).expect("written");
    }
}

#[test]
fn other_line_ends_are_no_change() {
    let site = Site::new();
    site.install("ring/nodes/node-1", false).expect("installed");
    let before = manifest(&site);
    check_out(&files(&site), with_crlf);
    site.init(&[], &[]).expect("unchanged");
    let after = manifest(&site);
    assert_eq!(
        (after.serial, after.checksum),
        (before.serial, before.checksum)
    );
    let installed = site.install("ring/nodes/node-1", false).expect("installed");
    assert_eq!(installed.files, []);

    for (name, convert) in [("a", with_lf as fn(&[u8]) -> _), ("b", with_crlf)] {
        check_out(&files(&site), convert);
        add_token(&site, name);
        site.init(&[], &[]).expect("updated");
        site.install("ring/nodes/node-1", false).expect("installed");
        assert!(
            site.read("root/etc/ringd/tokens.toml")
                .contains(&format!("[{name}]"))
        );
    }
}

#[test]
fn after_a_merge_only_the_files_at_the_top_need_the_operator() {
    let site = Site::new();
    let base = files(&site);
    let [(ours, our_manifest), (theirs, their_manifest)] =
        [("web", 4_000_000_000), ("shop", 4_000_000_001)].map(|(name, second)| {
            check_out(&base, <[u8]>::to_vec);
            add_token(&site, name);
            let now = Timestamp::from_second(second);
            init::run(&site.request(&[], &[]), now.expect("valid")).expect("updated");
            (files(&site), manifest(&site))
        });
    site.install("ring/nodes/node-1", false).expect("installed");
    for (path, own) in ours.iter().filter(|(path, own)| theirs[*path] != **own) {
        let parts = [
            b"<<<<<<< HEAD\n",
            &own[..],
            b"=======\n",
            &theirs[path],
            b">>>>>>> b\n",
        ];
        fs::write(path, parts.concat()).expect("written");
    }
    for name in ["cluster.toml", "tokens.toml"] {
        site.refuses(&format!("{name} has a conflict"), || site.init(&[], &[]));
        let path = site.path("ring").join(name);
        fs::write(&path, &ours[&path]).expect("written");
    }
    add_token(&site, "cart");
    site.init(&[], &[]).expect("merged");
    let revisions = Revisions::read(&site.path("ring")).expect("valid");
    assert!(revisions.include(&our_manifest) && revisions.include(&their_manifest));
    assert!(manifest(&site).serial > their_manifest.serial);
    for (path, content) in files(&site) {
        let lines = list_lines(&content).expect("text").len();
        let text = String::from_utf8_lossy(&content);
        let all = text.lines().filter(|line| !line.is_empty()).count();
        assert_eq!(lines, all, "{path:?} has markers");
    }
    site.install("ring/nodes/node-1", false).expect("installed");
    assert_eq!(
        site.read("root/etc/ringd/tokens.toml"),
        site.read("ring/tokens.toml")
    );
}
