//! Invalid discovery services are rejected at the start, with a message without passwords.

use test_support::binaries::binaries;
use test_support::process;

#[test]
fn an_invalid_service_is_rejected_without_showing_its_password() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for (service, cause) in [
        ("etcd://root:secret@localhost:2379/ring", "ETCDCTL_USER"),
        ("consul://localhost:8500/ring?token=secret", "no parameters"),
        ("zookeeper://localhost:2181/secret", "unknown"),
        ("consul://localhost:8500", "name is missing"),
    ] {
        // set by flag and by variable; the message must name the source
        let flag = format!("--discovery-service={service}");
        for (flag, variable, source) in [
            (Some(&flag), "", "--discovery-service"),
            (None, service, "RINGD_DISCOVERY_SERVICE"),
        ] {
            let output = process::command("timeout")
                .arg("60")
                .arg(&binaries().ringd)
                .arg("--node-id=node-1")
                .args(flag)
                .env("RINGD_DISCOVERY_SERVICE", variable)
                .current_dir(dir.path())
                .output()
                .expect("coreutils' timeout starts ringd");
            let error = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(2), "{service}: {error}");
            assert!(error.contains(source) && error.contains(cause), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
