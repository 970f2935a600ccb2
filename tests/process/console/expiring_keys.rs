//! The Data screen shows, keeps and changes the deadlines of real nodes.

use std::time::Duration;

use ringmaster_client::{Client, Entry};
use test_support::{
    cluster::Cluster,
    command::endpoints,
    dashboard::{is_well, open},
    pty::Terminal,
    wait::GENEROUS,
};

const HOUR: Duration = Duration::from_secs(3_600);

fn sees(console: &mut Terminal, texts: &[&str]) {
    let has_all = |screen: &str| texts.iter().all(|text| screen.contains(text));
    console.wait_for(&texts.join(", "), GENEROUS, has_all);
}

#[tokio::test]
async fn a_deadline_is_set_kept_renewed_and_removed() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let read = async |key: &str| -> Entry<Vec<u8>> {
        let read = client.get_bytes(key).await;
        read.expect("read").expect("a value")
    };
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press("5pk\r");
    sees(&mut console, &["Time to live  never expires"]);
    console.press("1\t30m\r");
    sees(&mut console, &["written, on disk", "EXPIRES IN", "in 29m"]);

    // the edit keeps a renewal that it could not see
    console.press("e");
    sees(&mut console, &["keeps its deadline"]);
    let renewed = client.renew("k", 2 * HOUR).await.expect("renewed");
    console.press("2\r");
    sees(&mut console, &["in 1h 59m"]);
    let edited = read("k").await;
    assert_eq!(edited.value, b"12");
    assert_eq!(edited.expires_at, Some(renewed.expires_at));

    console.press("t5h\r");
    sees(&mut console, &["in 4h 59m"]);
    assert_eq!(read("k").await.context, edited.context, "a renewal");

    console.press("t");
    sees(&mut console, &["or never"]);
    client.put("k", &3).ttl(8 * HOUR).await.expect("written");
    console.press("never\r");
    sees(&mut console, &["the key had changed", "in 7h 59m"]);
    console.press("tnever\r");
    console.wait_for("no deadline", GENEROUS, |s| !s.contains("EXPIRES IN"));
    let lasting = read("k").await;
    assert_eq!((lasting.value, lasting.ttl), (b"3".to_vec(), None));

    client.put_bytes("raw", [0, 255]).await.expect("written");
    console.press(":get raw\r");
    sees(&mut console, &["00 ff"]);
    console.press("t3h\ry\r");
    sees(&mut console, &["in 2h 59m"]);
    assert_eq!(read("raw").await.value, [0, 255]);
    console.press("t1s\ry\r");
    sees(&mut console, &["no such key"]);
}
