//! Draws scripts of the Lua subset, for one key and two arguments. Some raise errors.

use rand::rngs::StdRng;

use super::commands::pick;

/// At this depth, each symbol becomes a leaf.
const DEPTH: usize = 3;

/// A symbol, its leaves, and its other expansions.
const GRAMMAR: [(&str, &str, &str); 7] = [
    (
        "STATEMENT",
        "a = b|b = 3 ;|-- comment\n|local a",
        "CALL|CALL|a = ANY|b = NUMBER|local a = ANY|STATEMENT STATEMENT|\
         if ANY then STATEMENT end|if TEST then return ANY end|\
         if TEST then STATEMENT elseif ANY then STATEMENT else STATEMENT end|\
         for i, key in ipairs(KEYS) do a = redis.call('get', key) b = b + i STATEMENT end",
    ),
    (
        "ANY",
        "a|b|nil|true|false|ARGV[1]|ARGV[3]|KEYS[0]",
        "a|nil|NUMBER|NUMBER|TEXT|TEXT|TEST|CALL|CALL|{}|{ ANY , ANY }|({ ANY , ANY })[ NUMBER ]|\
         ANY and ANY|ANY or ANY|tonumber( ANY )|tonumber(ARGV[1])|( ANY ) + 1|( ANY ) .. ''",
    ),
    (
        "NUMBER",
        "b|0|1|2|17|2.5|0.1|1e3|0x1f|#KEYS|#ARGV",
        "1|2|b|NUMBER + NUMBER|NUMBER - NUMBER|NUMBER * NUMBER|NUMBER / 4|NUMBER % 3|NUMBER % -3|\
         ( NUMBER ) ^ 2|- NUMBER|( NUMBER )|#( TEXT )|'12' + NUMBER|tonumber(ARGV[2])",
    ),
    (
        "TEXT",
        r#"''|'a'|"B"|'10'|' 7 '|'\n\\\'\065'|KEYS[1]"#,
        "'a'|ARGV[1]|ARGV[2]|TEXT .. TEXT|TEXT .. NUMBER",
    ),
    (
        "TEST",
        "a == b|not a|a ~= ARGV[1]",
        "( ANY ) == ( ANY )|( ANY ) ~= ( ANY )|NUMBER ORDER NUMBER|TEXT ORDER TEXT|a ORDER b|not ANY",
    ),
    ("ORDER", "<|<=|>|>=", "<|<=|>|>="),
    (
        "CALL",
        "redis.call('get', KEYS[1])|redis.pcall('incr', KEYS[1])",
        "redis.call('GET', KEYS[1])|redis.call('del', KEYS[1])|redis.call('set', KEYS[1], ANY )|\
         redis.call('set', KEYS[1], NUMBER )|redis.pcall('set', KEYS[1], TEXT , 'NX')|\
         redis.call('incrby', KEYS[1], NUMBER )|redis.pcall('decrby', KEYS[1], ANY )",
    ),
];

pub fn any(random: &mut StdRng) -> String {
    expand(
        random,
        "local a local b = 5 a = CALL STATEMENT return ANY",
        0,
    )
}

fn expand(random: &mut StdRng, form: &str, depth: usize) -> String {
    let words = form.split(' ').map(|word| {
        let Some((_, leaves, others)) = GRAMMAR.iter().find(|rule| rule.0 == word) else {
            return word.to_owned();
        };
        let form = pick(random, if depth < DEPTH { others } else { leaves });
        expand(random, form, depth + 1)
    });
    words.collect::<Vec<_>>().join(" ")
}
