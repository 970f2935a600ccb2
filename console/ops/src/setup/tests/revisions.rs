//! Which installed files a copy of the directory recognises as its own.

use super::*;
use crate::setup::{layout::Manifest, revisions::Revisions};

fn manifest(site: &Site) -> Manifest {
    toml::from_str(&site.read("ring/nodes/node-1/machine.toml")).expect("valid")
}

fn knows(site: &Site, installed: &Manifest) -> bool {
    Revisions::read(&site.path("ring"))
        .expect("valid")
        .include(installed)
}

fn copy_of(site: &Site) -> Site {
    let copy = Site::empty();
    let mut cp = std::process::Command::new("cp");
    cp.arg("-a").args([site.path("ring"), copy.path("ring")]);
    assert!(cp.status().expect("cp runs").success());
    copy
}

#[test]
fn two_copies_with_the_same_serial_know_only_their_common_past() {
    // a change of a token, and one that gets no new serial
    for (file, line) in [
        ("ring/tokens.toml", "# "),
        ("ring/nodes/node-3/ringd/ringd.toml", "fanout = "),
    ] {
        let ours = Site::new();
        let (theirs, common) = (copy_of(&ours), manifest(&ours));
        for (site, number) in [(&ours, 1), (&theirs, 2)] {
            site.append(file, &format!("{line}{number}\n"));
            init::run(&site.request(&[], &[]), Timestamp::UNIX_EPOCH).expect("updated");
        }
        assert_eq!(manifest(&ours).serial, manifest(&theirs).serial);
        assert!(knows(&ours, &common) && knows(&ours, &manifest(&ours)));
        assert!(!knows(&ours, &manifest(&theirs)), "{file}");
    }
}

#[test]
fn a_directory_of_an_earlier_release_knows_what_precedes_it() {
    let site = Site::new();
    let serial = manifest(&site).serial;
    fs::remove_file(site.path("ring/.serials")).expect("removed");
    site.write("ring/console/machine.toml", &format!("serial = {serial}"));
    site.append("ring/tokens.toml", "# changed\n");
    let later = Timestamp::from_second(serial + 100).expect("valid");
    init::run(&site.request(&[], &[]), later).expect("updated");
    for (installed, is_known) in [
        (-5, true),
        (0, true),
        (50, false),
        (100, true),
        (101, false),
    ] {
        let installed = Manifest {
            node_id: None,
            serial: serial + installed,
            checksum: None,
            revisions: Vec::new(),
        };
        assert_eq!(knows(&site, &installed), is_known, "{installed:?}");
    }
}
