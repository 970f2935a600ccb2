//! A preview reports or refuses as its command does, and changes nothing.

use std::os::unix::fs::symlink;

use super::*;

/// Previews a run, and then does it. Returns the files that the preview has named.
fn preview_and_run(site: &Site, request: &init::Request) -> Vec<PathBuf> {
    let (before, now) = (site.tree(), Timestamp::now());
    let preview = init::preview(request, now);
    assert_eq!(site.tree(), before);
    let (report, files) = match preview {
        Ok((report, files)) => (Ok(report), files),
        Err(error) => (Err(error), Vec::new()),
    };
    let [previewed, done] = [report, init::run(request, now)].map(|result| match result {
        Ok(report) => serde_json::to_string(&report).expect("JSON"),
        Err(error) => format!("{} {error:#}", error.is::<Refused>()),
    });
    assert_eq!(previewed, done);
    files
}

#[test]
fn a_preview_of_init_is_true_and_writes_through_no_link() {
    let site = Site::empty();
    let created = preview_and_run(&site, &site.request(&[(1, 1), (2, 2), (3, 3)], &[]));
    assert!(created.contains(&site.path("ring/ca.crt")));
    assert!(preview_and_run(&site, &site.request(&[], &[])).is_empty());

    for name in ["nodes", "cluster.toml"] {
        let (path, elsewhere) = (site.path("ring").join(name), site.path(name));
        fs::rename(&path, &elsewhere).expect("moved");
        symlink(elsewhere, path).expect("linked");
    }
    site.append("ring/settings.toml", "log_level = 'debug'\n");
    let settings = [1, 2, 3].map(|n| site.path(&format!("ring/nodes/node-{n}/ringd/ringd.toml")));
    let changed = preview_and_run(&site, &site.request(&[], &[]));
    assert_eq!(
        changed,
        [&[site.path("ring/cluster.toml")][..], &settings].concat()
    );
    preview_and_run(&site, &site.request(&[(4, 4)], &[3]));

    fs::remove_file(site.path("ring/ca.key")).expect("removed");
    symlink("/offline/ca.key", site.path("ring/ca.key")).expect("linked");
    preview_and_run(&site, &site.request(&[], &[]));
    assert!(preview_and_run(&site, &site.request(&[(5, 5)], &[])).is_empty());
    site.append("ring/settings.toml", "wrong = 1\n");
    assert!(preview_and_run(&site, &site.request(&[], &[])).is_empty());
}

#[test]
fn a_preview_of_install_is_true() {
    let site = Site::new();
    for (line, needs_restart) in [("", false), ("log_level = 'debug'\n", true)] {
        site.append("ring/settings.toml", line);
        site.init(&[], &[]).expect("updated");
        let before = site.tree();
        let request = install::Request {
            source: site.path("ring/nodes/node-1"),
            root: site.path("root"),
            overwrite: false,
            dry_run: true,
            ringd: None,
        };
        let preview = install::run(&request).expect("previewed");
        assert_eq!(site.tree(), before);
        let done = site.install("ring/nodes/node-1", false).expect("installed");
        assert_eq!(
            (preview.files, preview.needs_restart),
            (done.files, needs_restart)
        );
    }
}
