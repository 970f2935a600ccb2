//! Random input for each parser: well-formed, and then damaged. `PROPTEST_CASES` makes the runs longer.

use bytes::{Bytes, BytesMut};
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
};

use super::{Client, port, scan_for};
use crate::{Decoder, Protocol, Reply, table::COMMANDS};

fn one_of(words: &'static str) -> impl Strategy<Value = String> + Clone {
    select(words.split(' ').collect::<Vec<_>>()).prop_map(str::to_owned)
}

/// With a few bytes inserted, removed or cut off.
fn damaged(input: impl Strategy<Value = Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![any::<u8>(), select(&b"\r\n\\'\"[]=-.*$09ex"[..])];
    (input, vec((any::<Index>(), 0..5, byte), 0..3)).prop_map(|(mut bytes, changes)| {
        for (index, change, byte) in changes {
            let at = index.index(bytes.len() + 1);
            match change {
                0 => bytes.truncate(at),
                1 if at < bytes.len() => drop(bytes.remove(at)),
                _ => bytes.insert(at, byte),
            }
        }
        bytes
    })
}

fn request() -> impl Strategy<Value = Vec<Bytes>> {
    let word = one_of(
        "k k j 0 1 3 -1 9223372036854775807 -9223372036854775808 NX XX IFEQ IFNE GT LT GET EX PX KEEPTTL PERSIST MATCH COUNT AUTH SETNAME SETINFO LOAD return EXAT INCR CH BYSCORE BYLEX REV LIMIT WITHSCORES inf -inf (1 [k - + 0.5",
    );
    let word = prop_oneof![9 => word.prop_map(Bytes::from), 1 => vec(any::<u8>(), 0..4).prop_map(Bytes::from)];
    (select(COMMANDS), vec(word, 0..6)).prop_map(|((name, _, most), words)| {
        [name.into()]
            .into_iter()
            .chain(words.into_iter().take(most))
            .collect()
    })
}

fn encoded(requests: &[Vec<Bytes>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for words in requests {
        Reply::Array(words.iter().cloned().map(Reply::Bulk).collect())
            .encode(Protocol::Resp2, &mut bytes);
    }
    bytes
}

fn decoded(bytes: &[u8], piece: usize, bytes_max: usize) -> (Vec<Vec<Bytes>>, Option<Reply>) {
    let (mut decoder, mut input, mut requests) = (Decoder::default(), BytesMut::new(), Vec::new());
    for piece in bytes.chunks(piece) {
        input.extend_from_slice(piece);
        while let Some(result) = decoder.decode(&mut input, bytes_max).transpose() {
            match result {
                Ok(words) => requests.push(words),
                Err(error) => return (requests, Some(error)),
            }
        }
        assert!(decoder.held_bytes() + input.len() <= bytes_max + 32);
    }
    (requests, None)
}

const FUNCTIONS: &str = "assert error ipairs next pairs pcall select tonumber tostring type unpack f \
    math.abs math.fmod math.max math.modf math.random math.randomseed redis.call redis.error_reply redis.sha1hex \
    redis.status_reply string.byte string.char string.find string.format string.gmatch string.gsub string.match \
    string.rep string.sub string.upper table.concat table.insert table.maxn table.remove table.sort";

/// Any function gets any arguments, and calls are protected, so that the script continues after their errors.
fn script() -> impl Strategy<Value = Vec<u8>> {
    let leaf = prop_oneof![
        6 => one_of(r"a b t t f ... 0 1 2 -1 2.5 1e308 -1e308 2^31 -2^31 1e-320 0xff (0/0) nil true '7' '\10' [[ab]] '' KEYS ARGV KEYS[1] ARGV[1] math"),
        1 => one_of(FUNCTIONS),
        2 => r"[ab%d()\[\]^$.*+?0-9sfgx-]{0,7}".prop_map(|text| format!("'{text}'")),
    ];
    let expression = leaf.prop_recursive(4, 16, 4, |inner| {
        let forms = one_of("(@)+~ (@)/~ (@)%~ (@)^~ (@)..(~) @==~ @<~ (@)or(~) (@)and(~) -(@) #(@) not(@) {@,~} {[(@)]=~,x=1} (@)[(~)] (@).err (@):sub(~) (function(...)return(@),~;end)(1) redis.call('set',KEYS[1],@,'px',~) redis.pcall('incrby',@,~) redis.pcall('zadd',KEYS[1],@,~)");
        let call = |(function, arguments): (String, Vec<String>)| format!("select(2, pcall({}))", [vec![function], arguments].concat().join(", "));
        prop_oneof![
            1 => (forms, inner.clone(), inner.clone()).prop_map(|(form, x, y)| form.replace('@', &x).replace('~', &y)),
            2 => (one_of(FUNCTIONS), vec(inner, 0..5)).prop_map(call),
        ]
    });
    let simple = (
        select(
            &[
                "a = ",
                "local b = ",
                "local b, a = ",
                "--[=[]=] b = ",
                "t[#t + 1], t.x = ",
                "t[b] = ",
            ][..],
        ),
        expression.clone(),
    );
    let statements = simple
        .prop_map(|(start, value)| format!("{start}{value};"))
        .prop_recursive(3, 8, 2, move |inner| {
            (0..9, expression.clone(), inner.clone(), inner).prop_map(
                |(form, value, first, second)| match form {
                    0 => format!("if {value} then {first} else {second} return b end"),
                    1 => format!("for i, b in pairs({{1, {value}}}) do {first} end {second}"),
                    2 => format!("for b = 1, {value} do {first} if a then break end end {second}"),
                    3 => format!("repeat {first} until {value}; {second}"),
                    4 => format!("local function f(b, ...) {first} return {value} end {second}"),
                    5 => format!(
                        "for k, b in pairs(t) do pcall(function(...) {first} end) end {second}"
                    ),
                    _ => format!("{first}\n{second}"),
                },
            )
        });
    statements.prop_map(|body| {
        format!("local a, b, t, f = redis.call('incr', KEYS[1]), 2, {{3, 1}}, next {body} return {{a, b, t}}").into()
    })
}

fn eval(client: &mut Client<'_>, script: Vec<u8>) -> String {
    client.encoded(&[
        "EVAL".into(),
        script.into(),
        "1".into(),
        "k".into(),
        "5".into(),
    ])
}

fn matches_by_backtracking(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([b'*', rest @ ..], _) => {
            (0..=text.len()).any(|at| matches_by_backtracking(rest, &text[at..]))
        }
        ([first, rest @ ..], [byte, after @ ..]) => {
            [b'?', *byte].contains(first) && matches_by_backtracking(rest, after)
        }
        _ => pattern.is_empty() && text.is_empty(),
    }
}

proptest! {
    #[test]
    fn requests_arrive_whole_in_any_pieces(requests in vec(request(), 0..8), piece in 1..40_usize) {
        assert_eq!(decoded(&encoded(&requests), piece, 4096), (requests, None));
    }

    #[test]
    fn damaged_input_has_one_meaning_in_any_pieces(
        bytes in damaged(prop_oneof![
            vec(request(), 0..4).prop_map(|requests| encoded(&requests)),
            r#"[ax4 '"\\\n]{0,30}"#.prop_map(String::into_bytes),
        ]),
        piece in 1..20_usize,
    ) {
        assert_eq!(decoded(&bytes, piece, 200), decoded(&bytes, usize::MAX, 200));
    }

    #[test]
    fn a_command_that_fails_changes_nothing(requests in vec(request(), 0..60)) {
        let port = port();
        let mut client = Client::new(&port);
        for words in requests {
            let before = client.values.clone();
            if let error @ (Reply::Error(_) | Reply::Unsupported(_)) = client.send(&words) {
                let mut line = Vec::new();
                error.encode(Protocol::Resp2, &mut line);
                assert_eq!(memchr::memchr(b'\n', &line), Some(line.len() - 1));
                assert_eq!(client.values, before);
            }
        }
    }

    #[test]
    fn each_script_compiles(script in script()) {
        let reply = eval(&mut Client::new(&port()), script);
        assert!(!reply.contains("compiling"), "{reply}");
    }

    #[test]
    fn a_damaged_script_runs_or_changes_nothing(script in damaged(script())) {
        let port = port();
        let mut client = Client::new(&port);
        let reply = eval(&mut client, script);
        assert!(!reply.starts_with("-ERR ringd does not support") || client.values.is_empty(), "{reply}");
    }

    #[test]
    fn a_pattern_matches_as_backtracking_does(
        pattern in damaged("[ab*?]{0,6}".prop_map(String::into_bytes)),
        key in "[ab]{0,6}",
    ) {
        if let Some(scan) = scan_for(pattern.clone()) {
            let is_simple = !pattern.contains(&b'[') && !pattern.contains(&b'\\');
            assert!(scan.matches(&key) == matches_by_backtracking(&pattern, key.as_bytes()) || !is_simple);
        }
    }
}
