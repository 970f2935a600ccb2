//! `sync` from a checkout that lacks something: a key is deleted only if its file is known to be absent.

use serde_json::json;

use super::Site;

const SYNC: &str = "ringmaster sync --prefix c/ --from-dir config --delete --yes";
const GIT: &str = "export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1
    git() { command git -c user.name=t -c user.email=t@example.org -c protocol.file.allow=always \"$@\"; }";

#[tokio::test]
async fn a_submodule_that_is_not_checked_out_changes_nothing() {
    let site = Site::start(1).await;
    site.write("common/db", "1");
    site.write("app/config/own", "1");
    site.run(&format!(
        "{GIT}
         (cd common; git init -q; git add .; git commit -qm one)
         (cd app; git init -q; git submodule -q add ../common config/common; git add .; git commit -qm one; {SYNC})
         git clone -q app clone; echo 2 > clone/config/own"
    ))
    .await;
    let before = site.run("ringmaster list --values").await;
    assert_eq!(before, "c/common/db\t1\nc/own\t1\n");

    for sync in [SYNC.to_owned(), SYNC.replace("--delete", "")] {
        let refused = site.exits(4, &format!("cd clone; {sync}")).await;
        for part in ["config/common", "git submodule update"] {
            assert!(refused.err.contains(part), "{refused:?}");
        }
    }
    // as an archive or an image has it, without the files of Git
    let copy = format!("mkdir copy; cp -r clone/config copy; cd copy; {SYNC}");
    let refused = site.exits(4, &copy).await;
    assert!(refused.err.contains("config/common"), "{refused:?}");
    assert_eq!(site.run("ringmaster list --values").await, before);

    let cure = format!("{GIT}; cd clone; git submodule -q update --init; mkdir config/unused");
    site.run(&format!("{cure}; {SYNC}")).await;
    let after = site.run("ringmaster list --values").await;
    assert_eq!(after, "c/common/db\t1\nc/own\t2\n");
}

#[tokio::test]
async fn a_sparse_checkout_or_one_without_symlinks_changes_nothing() {
    let site = Site::start(1).await;
    for name in ["base", "docs/a.json", ".hidden"] {
        site.write(&format!("app/config/{name}"), "1");
    }
    site.link("app/config/prod", "base");
    site.run(&format!(
        "{GIT}
         (cd app; git init -q; git add .; git commit -qm one; {SYNC})
         git clone -q -c core.symlinks=false app plain
         git clone -q app sparse; git -C sparse sparse-checkout set --no-cone /config/base /config/prod"
    ))
    .await;
    let before = site.run("ringmaster export").await;
    for (clone, file, cure) in [
        ("plain", "prod", "core.symlinks"),
        ("sparse", "docs/a.json", "sparse-checkout"),
    ] {
        let refused = site.exits(4, &format!("cd {clone}; {SYNC}")).await;
        for part in [file, cure] {
            assert!(refused.err.contains(part), "{refused:?}");
        }
        site.run(&format!("cd {clone}; {SYNC} --exclude {file}"))
            .await;
        assert_eq!(site.run("ringmaster export").await, before);
    }
}

#[tokio::test]
async fn a_placeholder_is_no_value() {
    let site = Site::start(1).await;
    let lfs = "version https://git-lfs.github.com/spec/v1\noid sha256:4d7a\nsize 12345\n";
    for (bytes, cure) in [
        (lfs.to_owned(), "git lfs pull"),
        (lfs.replace('\n', "\r\n"), "git lfs pull"),
        ("\0GITCRYPT\0\x01\x02".to_owned(), "git-crypt unlock"),
        (
            "/annex/objects/SHA256E-s5--4d\n".to_owned(),
            "git annex get",
        ),
    ] {
        site.write("config/password", bytes);
        for flag in ["", "--raw"] {
            let refused = site.exits(4, &format!("{SYNC} {flag}")).await;
            for part in ["config/password", cure] {
                assert!(refused.err.contains(part), "{refused:?}");
            }
        }
    }
    assert_eq!(site.run("ringmaster list").await, "");
}

#[tokio::test]
async fn a_hidden_file_spares_its_key() {
    let site = Site::start(1).await;
    let old = [".env", ".gone", ".private/a", "gone"];
    site.import(old.map(|name| json!({"key": format!("c/{name}"), "value": 0})))
        .await;
    for name in [".env", ".private/b", "db"] {
        site.write(&format!("config/{name}"), "1");
    }
    site.run(SYNC).await;
    let kept = "c/.env\t0\nc/.private/a\t0\nc/db\t1\n";
    assert_eq!(site.run("ringmaster list --values").await, kept);
}

#[tokio::test]
async fn a_synced_file_returns_as_it_was() {
    let site = Site::start(1).await;
    for (name, bytes) in [
        ("app.yaml", &b"db:\n  host: \"a\\b\"\n\n"[..]),
        ("logo.bin", b"\x89PNG\r\n"),
        ("password", b"caf\xc3\xa9"),
        ("port", b"8080"),
    ] {
        site.write(&format!("config/{name}"), bytes);
        let get = format!("ringmaster get c/{name} --as-file | cmp - config/{name}");
        site.run(&format!("{SYNC}; {get}")).await;
    }
}
