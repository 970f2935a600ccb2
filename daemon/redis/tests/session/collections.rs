//! Hashes and sorted sets, and their limits.

use ringmaster_shared::collection::ELEMENTS_MAX;

use super::{Client, VALUE_BYTES_MAX, port};

#[test]
fn collections_reply_as_in_redis() {
    let set = "ZADD k 2 b 1 c 2 a";
    for (lines, reply) in [
        (
            "HSET k b 1 a 2 b 3; HINCRBY k c 4; HGETALL k",
            "*6 $1 b $1 3 $1 a $1 2 $1 c $1 4",
        ),
        ("HELLO 3; HSET k a 1; HGETALL k", "%1 $1 a $1 1"),
        (
            "HSET k a 1; EXPIRE k 9; HSET k b 2; HDEL k a x; TTL k",
            ":9",
        ),
        ("HSET k a 1; HDEL k a; TYPE k", "+none"),
        ("HSET k a 1; SET k v; TYPE k", "+string"),
        ("HSET k a 1; MGET k", "*1 $-1"),
        (&format!("{set}; ZRANGE k 0 -1"), "*3 $1 c $1 a $1 b"),
        (
            &format!("{set}; ZRANGE k +inf (1 BYSCORE REV LIMIT 1 5"),
            "*1 $1 a",
        ),
        (&format!("{set}; ZADD k GT CH 1 a 3 b 0 d"), ":2"),
        (&format!("{set}; ZREMRANGEBYSCORE k -inf 2; EXISTS k"), ":0"),
        (
            &format!("HELLO 3; {set}; ZREVRANGE k -1 -1 WITHSCORES"),
            "*1 *2 $1 c ,1",
        ),
    ] {
        assert_eq!(Client::new(&port()).call(lines), reply, "{lines}");
    }
}

#[test]
fn a_command_of_another_type_changes_nothing() {
    let port = port();
    for lines in [
        "HSET k a 1; GETDEL k",
        "HSET k a 1; ZADD k 1 a",
        "ZADD k 1 a; SET k v GET",
        r#"SET k '{"a":"1"}'; HGET k a"#,
    ] {
        let (first, second) = lines.split_once(';').expect("two");
        let mut client = Client::new(&port);
        client.call(first);
        let before = client.values.clone();
        assert!(client.call(second).starts_with("-WRONGTYPE"), "{lines}");
        assert_eq!(client.values, before);
    }
}

#[test]
fn a_collection_beyond_a_limit_stays_as_it_was() {
    let port = port();
    let numbers: Vec<_> = (0..2 * ELEMENTS_MAX).map(|n| n.to_string()).collect();
    let large = "x".repeat(VALUE_BYTES_MAX);
    for add in ["HSET", "ZADD"] {
        let mut client = Client::new(&port);
        let mut words = vec![add, "k"];
        words.extend(numbers.iter().map(String::as_str));
        assert_eq!(client.words(&words), format!(":{ELEMENTS_MAX}"));
        let before = client.values.clone();
        assert!(
            client
                .words(&[add, "k", "-1", "new"])
                .contains("10000 elements")
        );
        let many = format!("{add} k 0 1;").repeat(200);
        assert!(
            client
                .call(&format!("MULTI; {many} EXEC"))
                .contains("100000 steps")
        );
        assert!(
            client
                .words(&[add, "j", "1", &large])
                .contains("are allowed")
        );
        assert_eq!(client.values, before);
    }
}
