//! The tokens that cannot be revoked.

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
