//! The tokens that cannot be revoked, and those that stay revoked.

use super::*;
use crate::setup::tokens::{Edit, Grant, create};

#[test]
fn a_revocation_leaves_the_consoles_their_tokens_and_the_file_one() {
    let site = Site::new();
    let revoke = |file: &str, name: &str| Edit::Remove(name).apply(&site.path(file));
    let add = |file: &str, name: &str| {
        let grant = Grant {
            name: name.to_owned(),
            ..Grant::default()
        };
        create(&site.path(file), &grant).expect("added")
    };
    for name in ["admin", "console", "backup"] {
        site.refuses(&format!("{name}.token holds"), || {
            revoke("ring/tokens.toml", name)
        });
    }
    site.refuses("did you mean metrics?", || {
        revoke("ring/tokens.toml", "metric")
    });
    site.write("ring/console.token", &add("ring/tokens.toml", "console-2"));
    revoke("ring/tokens.toml", "console").expect("replaced");

    let before = site.read("ring/tokens.toml");
    add("ring/tokens.toml", "shop");
    revoke("ring/tokens.toml", "shop").expect("revoked");
    assert_eq!(site.read("ring/tokens.toml"), before);

    add("tokens.toml", "only");
    site.refuses("last token", || revoke("tokens.toml", "only"));
}

fn add_token(site: &Site, name: &str) {
    create(&site.path("ring/tokens.toml"), &Grant::standard(name)).expect("added");
}

fn revoke(site: &Site, name: &str) {
    let removed = Edit::Remove(name).apply(&site.path("ring/tokens.toml"));
    removed.expect("revoked");
}

#[test]
fn init_removes_a_revoked_token_from_every_file_that_has_it_again() {
    let copy = "ring/nodes/node-1/ringd/tokens.toml";
    for files in [
        &["ring/tokens.toml"][..],
        &[copy],
        &["ring/tokens.toml", copy],
    ] {
        let site = Site::new();
        add_token(&site, "shop");
        let earlier = site.read("ring/tokens.toml") + "# merged\n";
        revoke(&site, "shop");
        site.init(&[], &[]).expect("updated");
        let list = site.read("ring/.revoked").replace('\n', "\r");
        site.write(
            "ring/.revoked",
            &format!("<<<<<<< HEAD\n=======\n{list}>>>>>>> b\n"),
        );
        for file in files {
            site.write(file, &earlier.replace("[shop]", "[renamed]"));
        }
        let done = site.init(&[], &[]).expect("updated");
        assert_eq!(done.revoked_tokens.is_empty(), files == [copy]);
        for file in files {
            let text = site.read(file);
            assert!(
                !text.contains("renamed") && text.contains("# merged"),
                "{text}"
            );
        }
    }
}

#[test]
fn a_revoked_name_can_have_a_new_token() {
    let site = Site::new();
    add_token(&site, "shop");
    revoke(&site, "shop");
    add_token(&site, "shop");
    assert!(
        site.init(&[], &[])
            .expect("updated")
            .revoked_tokens
            .is_empty()
    );
    assert!(
        site.read("ring/nodes/node-1/ringd/tokens.toml")
            .contains("[shop]")
    );
}

#[test]
fn an_older_directory_brings_no_revoked_token_to_a_machine_or_a_console() {
    let site = Site::new();
    let mut cp = std::process::Command::new("cp");
    cp.arg("-a").args([site.path("ring"), site.path("older")]);
    assert!(cp.status().expect("cp runs").success());
    let update = || {
        site.init(&[], &[]).expect("updated");
        site.install("ring/nodes/node-1", true).expect("installed");
    };
    revoke(&site, "metrics");
    update();
    let done = site.install("older/nodes/node-1", true).expect("installed");
    assert_eq!(done.revoked_tokens, ["metrics"]);
    assert_eq!(
        site.read("root/etc/ringd/tokens.toml"),
        site.read("ring/tokens.toml")
    );

    site.write("ring/console.token", &site.read("ring/admin.token"));
    revoke(&site, "console");
    update();
    site.refuses("revoked console.token", || {
        site.install("older/nodes/node-1", true)
    });
    site.write("ring/console.token", &site.read("older/console.token"));
    site.write("ring/tokens.toml", &site.read("older/tokens.toml"));
    site.refuses("console.token holds a revoked token", || {
        site.init(&[], &[])
    });
}
