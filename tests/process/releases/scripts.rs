//! Ordinary scripts have the same exit codes, output and effects with the latest release's console and with today's.

use std::{fmt::Write, path::Path};

use futures_util::TryStreamExt;
use ringmaster_client::Client;
use serde_json::Value;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{bash, endpoints, wait},
    process,
    released::LATEST,
};

/// Prints the exit code of each command that fails. `quiet` hides the text for people, which may change.
const PRELUDE: &str = r#"set -o pipefail; trap 'echo "exit $?"' ERR; quiet() { "$@" >&2; }"#;

struct Script {
    /// It starts in an empty directory, with an empty store.
    text: &'static str,
    /// The words of its output, and then `key=value` for each key in the store.
    result: &'static str,
}

const SCRIPTS: &[Script] = &[
    Script {
        text: r#"quiet ringmaster put greeting hello
            quiet ringmaster put limits '{"max":5}'
            quiet ringmaster put old 1
            ringmaster get greeting
            ringmaster get limits --output json | jq .value.max
            quiet ringmaster del old
            quiet ringmaster del never-written
            ringmaster get old"#,
        result: r#"hello 5 exit 1 greeting="hello" limits={"max":5}"#,
    },
    Script {
        text: "ringmaster status --output json | jq .replication.quorum_available
            quiet ringmaster status
            quiet ringmaster check
            quiet ringmaster put",
        result: "true exit 2",
    },
    Script {
        text: r#"echo '{"results": 5, "succeeded": 4, "failed": 1}' | quiet ringmaster put --batch -
            printf 'results\nfailed\n' | ringmaster get --batch - --output json | jq .succeeded"#,
        result: "2 failed=1 results=5 succeeded=4",
    },
    Script {
        text: r#"echo '{"key": "session", "value": 1, "ttl": 30}' | quiet ringmaster put --batch -"#,
        result: "exit 1",
    },
    // `localhost` does not resolve, as in some containers
    Script {
        text: r#"quiet unshare --mount sh -c 'mount --bind /dev/null /etc/hosts && exec "$@"' sh \
            ringmaster check -e "127.0.0.1:${RINGMASTER_ENDPOINTS##*:}""#,
        result: "",
    },
    Script {
        text: r#"quiet ringmaster wait --members 1
            quiet ringmaster wait --members 2 --timeout 1
            quiet ringmaster put counter 1 --if-absent
            quiet ringmaster put counter 9 --if-absent
            context=$(ringmaster get counter -o json | jq -r .context)
            quiet ringmaster put counter 2 --if-match "$context"
            quiet ringmaster put counter 9 --if-match "$context""#,
        result: "exit 1 exit 4 exit 4 counter=2",
    },
    Script {
        text: r#"for key in tmp/a 'tmp/b c' user:1; do quiet ringmaster put "$key" 1; done
            ringmaster list tmp/
            ringmaster list | grep ^tmp/ | quiet ringmaster del --batch -"#,
        result: "tmp/a tmp/b c user:1=1",
    },
    Script {
        text: r"for n in 1 2 10; do quiet ringmaster put user:$n $n; done
            printf 'user:2\nuser:1\n' | quiet ringmaster del --batch -",
        result: "user:10=10",
    },
    Script {
        text: r#"keys=('"Dune" review' '"abc"' ' indented' $'a\tb')
            for key in "${keys[@]}"; do quiet ringmaster put "$key" 1; done
            ringmaster list '"D' | while read -r key; do ringmaster get "$key"; done
            printf '%s\n' "${keys[@]}" | quiet ringmaster del --batch -"#,
        result: "1",
    },
    Script {
        text: r#"for key in abc '"abc"'; do quiet ringmaster put "$key" 1; done
            echo '"abc"' | quiet ringmaster del --batch -"#,
        result: r#"exit 1 "abc"=1 abc=1"#,
    },
    Script {
        text: r#"for key in $'tmp/a\nsettings' settings; do quiet ringmaster put "$key" 1; done
            ringmaster list tmp/ | quiet ringmaster del --batch -"#,
        result: "settings=1",
    },
    Script {
        text: "for key in a b; do quiet ringmaster put $key 1; done
            quiet ringmaster backup saved --keep 2
            quiet ringmaster verify saved --max-age 1h
            quiet ringmaster del a
            quiet ringmaster put b 2
            quiet ringmaster put c 3
            ringmaster restore saved -o json | jq .missing,.differ,.new
            quiet ringmaster restore saved --yes
            ringmaster get a; ringmaster get b
            quiet ringmaster restore saved --overwrite --delete --yes
            quiet ringmaster verify nowhere",
        result: "1 1 1 1 2 exit 1 a=1 b=1",
    },
    Script {
        text: "jq -n '[range(10) | {key: tostring, value: 1}]' | quiet ringmaster put --batch -
            quiet ringmaster backup saved
            quiet ringmaster del 0 1 2 3 4 5
            quiet ringmaster backup saved
            quiet ringmaster verify saved
            quiet ringmaster backup saved --keep 1
            ls saved | grep -c Z
            quiet ringmaster del 9
            quiet ringmaster restore saved/$(ls saved | tail -1) --overwrite --yes",
        result: "exit 1 3 6=1 7=1 8=1 9=1",
    },
    Script {
        text: "quiet ringmaster backup '~/saved'; ls",
        result: "exit 2",
    },
    Script {
        text: r#"for key in user:1 other; do quiet ringmaster put $key 1; done
            ringmaster export user: | tee users.jsonl
            sed s/user:/copy:/ users.jsonl | quiet ringmaster import - --yes
            quiet ringmaster put user:1 2
            quiet ringmaster import users.jsonl --overwrite --yes
            echo '{"header": {}, "kvs": [{"key": "ZXRjZA==", "value": "Mg=="}]}' | quiet ringmaster import - --yes
            echo '[{"key": "consul", "flags": 0, "value": "Mw=="}]' | quiet ringmaster import - --yes
            : | quiet ringmaster import - --yes"#,
        result: r#"{"key":"user:1","value":1} exit 1 consul=3 copy:1=1 etcd=2 other=1 user:1=1"#,
    },
    Script {
        text: r#"echo '{"header": {}, "kvs": [{"key": "YQ=="}]}' | quiet ringmaster import - --yes"#,
        result: "exit 1",
    },
    Script {
        text: r#"echo '[{"Key": "leader", "Flags": 0, "Value": "MQ==", "Session": "adf4238a"}]' |
            quiet ringmaster import - --yes"#,
        result: "",
    },
    Script {
        text: "quiet ringmaster lock job -- ringmaster put done 1
            ringmaster lock job -- sh -c 'echo $RINGMASTER_LOCK; exit 7'
            ringmaster lock job -- ringmaster lock job --timeout 0 -- echo twice",
        result: "job exit 7 exit 4 done=1",
    },
    Script {
        text: r#"printf '[clusters.prod]\nendpoints = ["%s"]\nread_only = true\n' $RINGMASTER_ENDPOINTS > good.toml
            echo '[cluster.prod]' > typo.toml
            RINGMASTER_CONFIG=typo.toml quiet ringmaster -e $RINGMASTER_ENDPOINTS put k 1
            RINGMASTER_CONFIG=typo.toml quiet ringmaster -e $RINGMASTER_ENDPOINTS backup saved
            unset RINGMASTER_ENDPOINTS
            RINGMASTER_CONFIG=typo.toml quiet ringmaster verify saved
            ringmaster --config good.toml --cluster prod get k
            ringmaster --config good.toml --cluster prod del k"#,
        result: "1 exit 4 k=1",
    },
    Script {
        text: "quiet ringmaster put a -- --dry-run
            quiet ringmaster backup ./verify; quiet ringmaster verify verify; ls
            ringmaster lock job -- echo --dry-run --yes",
        result: r#"verify --dry-run --yes a="--dry-run""#,
    },
    // no node has the built-in endpoints, so a console that tries them exits with 3
    Script {
        text: "unset RINGMASTER_ENDPOINTS
            RINGMASTER_CONFIG=absent.toml ringmaster get k",
        result: "exit 2",
    },
    Script {
        text: "RINGMASTER_READONLY=1 quiet ringmaster put k 1
            export RINGMASTER_ENDPOINT=$RINGMASTER_ENDPOINTS
            unset RINGMASTER_ENDPOINTS
            quiet ringmaster -e $RINGMASTER_ENDPOINT status
            ringmaster get k",
        result: "exit 4 exit 2",
    },
];

/// Returns the result and the messages, and empties the store.
async fn run(cluster: &Cluster, console: &Path, script: &Script) -> (String, String) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let binaries = console.parent().expect("a directory").display();
    let path = format!("{binaries}:{}", std::env::var("PATH").expect("set"));
    let mut shell = bash(cluster, &format!("{PRELUDE}\n{}", script.text));
    let shell = shell.env("PATH", path).current_dir(dir.path()).spawn();
    let ended = wait(shell.expect("a shell")).await;
    let client = Client::new(endpoints(cluster)).expect("a client");
    let keys: Vec<String> = client.list("").try_collect().await.expect("listed");
    let mut result = ended.out;
    for key in keys {
        let read = client.get::<Value>(&key).await.expect("read");
        write!(result, " {key}={}", read.expect("listed").value).expect("a string");
        client.delete(&key).await.expect("deleted");
    }
    let words: Vec<&str> = result.split_whitespace().collect();
    (words.join(" "), ended.err)
}

#[tokio::test]
#[ignore = "needs root and the released binaries"]
async fn scripts_work_as_with_the_latest_release() {
    process::require_root();
    process::require("jq");
    let (cluster, released) = (Cluster::start(1).await, LATEST.programs());
    let mut failures = Vec::new();
    for script in SCRIPTS {
        for (name, programs) in [("the release", &released), ("this build", binaries())] {
            let (result, messages) = run(&cluster, &programs.ringmaster, script).await;
            if result != script.result {
                failures.push(format!(
                    "{name} gives `{result}` instead of `{}`:\n{}\n{messages}",
                    script.result, script.text
                ));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
