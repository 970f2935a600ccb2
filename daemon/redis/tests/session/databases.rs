//! `SELECT`, in clusters with and without databases.

use super::{ALL, Client, port, scan_for};

fn stored(client: &Client<'_>) -> Vec<String> {
    client.values.keys().map(ToString::to_string).collect()
}

#[test]
fn a_database_is_a_prefix_that_other_databases_cannot_name() {
    let port = port();
    let mut client = Client::new(&port);
    client.call("SET k 0; SELECT 1; SET k 1; MULTI; SELECT 12; SET k 2; EXEC; SET redis-db:1:k 3");
    assert_eq!(
        client.call(r#"EVAL "return {KEYS[1], redis.call('get', KEYS[1])}" 1 k"#),
        "*2 $1 k $1 2"
    );
    assert!(
        client
            .call("SELECT 0; SET redis-db:1:k 4")
            .contains("in database 0")
    );
    assert_eq!(
        stored(&client),
        [
            "k",
            "redis-db:12:k",
            "redis-db:12:redis-db:1:k",
            "redis-db:1:k"
        ]
    );
    let scan = scan_for("*").expect("valid");
    assert!(scan.matches("k") && !scan.matches("redis-db:1:k"));
}

#[test]
fn after_a_failed_select_no_key_is_touched_until_the_next_one() {
    let port = port();
    for failing in [
        "SELECT 65536",
        "SELECT -1",
        "SELECT x",
        "SELECT 1 2",
        "MULTI; SELECT 1; LPUSH k v; EXEC",
    ] {
        let mut client = Client::new(&port);
        assert!(client.call(failing).starts_with('-'));
        for line in ["SET k v", "SCAN 0", "EVAL return 1 k"] {
            assert!(
                client.call(line).contains("SELECT has failed"),
                "{failing}; {line}"
            );
        }
        assert_eq!(client.call("SELECT 0; SET k v"), "+OK");
    }
}

#[test]
fn a_script_may_select_only_its_own_database() {
    let port = port();
    let mut client = Client::new(&port);
    let select = r#"EVAL "return redis.pcall('select', 0)" 0"#;
    assert_eq!(client.call(select), "+OK");
    assert!(
        client
            .call(&format!("SELECT 1; {select}"))
            .contains("another database")
    );
}

#[test]
fn without_databases_a_connection_stays_in_0_until_they_are_enabled() {
    let port = port();
    let mut client = Client::new(&port);
    client.abilities.has_databases = false;
    let refusal = "-ERR DB index is out of range: ringd supports only database 0";
    assert_eq!(client.call("SELECT 1"), refusal);
    client.call("SET k v; SET redis-db:x v");
    assert!(client.session.has_moved(ALL));
    client.abilities = ALL;
    client.call("SET k v");
    assert_eq!(stored(&client), ["k", "redis-db:1:k", "redis-db:x"]);
}
