//! Draws scripts in Lua 5.1, for one key and two arguments. Some raise errors.

use rand::rngs::StdRng;

use super::commands::pick;

/// At this depth, each symbol becomes a leaf.
const DEPTH: usize = 3;

/// A symbol, its leaves, and its other expansions.
const GRAMMAR: [(&str, &str, &str); 16] = [
    (
        "STATEMENT",
        "a = b|b = 3 ;|-- comment\n|local a",
        "CALL|CALL|a = ANY|b = NUMBER|local a = ANY|STATEMENT STATEMENT|\
         if ANY then STATEMENT end|if TEST then return ANY end|\
         if TEST then STATEMENT elseif ANY then STATEMENT else STATEMENT end|\
         for i, key in ipairs(KEYS) do a = redis.call('get', key) b = b + i STATEMENT end|\
         a, b = ANY , NUMBER|local a, c = MANY|t[ SMALL ] = ANY|t.x = ANY|t[#t + 1] = NUMBER|\
         table.insert(t, WORD )|table.insert(t, 1, NUMBER )|a = table.remove(t)|a = table.remove(t, 1)|\
         for i = SMALL , SMALL do b = b + i if TEST then break end end|for i = 3, 1, -1 do STATEMENT end|\
         for k, v in pairs( LIST ) do t[k] = v end|for w in string.gmatch( WORD , PATTERN ) do a = w b = b + 1 end|\
         do local n = 0 while n < 2 do n = n + 1 STATEMENT end end|do local n = 0 repeat local m = n n = n + 1 until m > 1 b = b + n end|\
         local function g(n) if n > 0 then b = b + n return g(n - 1) end return ANY end a = g(2)|\
         do local made = {} for i = 1, 2 do made[i] = function() i = i + 1 return i end end b = made[1]() * made[1]() + made[2]() end|\
         do local o = {n = 1} function o:add(m) return self.n + m end b = o:add( NUMBER ) end|\
         a = pcall(function() STATEMENT end)|if TEST then error( WORD ) end|assert( ANY )",
    ),
    (
        "ANY",
        "a|b|nil|true|false|ARGV[1]|ARGV[3]|KEYS[0]",
        "a|nil|NUMBER|NUMBER|TEXT|TEXT|TEST|CALL|CALL|{}|{ ANY , ANY }|({ ANY , ANY })[ NUMBER ]|\
         ANY and ANY|ANY or ANY|tonumber( ANY )|tonumber(ARGV[1])|( ANY ) + 1|( ANY ) .. ''|LIST|{ MANY }|{ MANY }|{ 1, MANY }|( MANY )|t.x|\
         { MANY , x = ANY }|{ ENTRY , ENTRY ; ENTRY }|({ x = CALL , CALL , ENTRY }).x|({ CALL , x = CALL , MANY }).x|\
         select(2, pcall(error, RAISED , 0))|type(select(2, pcall(function() error( RAISED ) end)))|\
         (select(2, pcall(function() error({code = ANY }) end))).code|redis.REPL_ALL|redis.REDIS_VERSION_NUM > 0|\
         type(( ANY ))|tostring( TEST )|({ x = ANY ; [2] = ANY }).x|redis.status_reply( WORD )|redis.error_reply( 'BAD thing' )|\
         redis.call('type', KEYS[1]).ok|tonumber(({'ff', ' 0x1A ', 'g', '', ('f'):rep(20)})[ SMALL ], 16)",
    ),
    (
        "NUMBER",
        "b|0|1|2|17|2.5|0.1|1e3|0x1f|#KEYS|#ARGV",
        "1|2|b|NUMBER + NUMBER|NUMBER - NUMBER|NUMBER * NUMBER|NUMBER / 4|NUMBER % 3|NUMBER % -3|\
         ( NUMBER ) ^ 2|- NUMBER|( NUMBER )|#( TEXT )|'12' + NUMBER|tonumber(ARGV[2])|\
         math.floor( NUMBER )|math.ceil( NUMBER )|math.abs( NUMBER )|math.max( NUMBER , NUMBER , 1)|math.min( NUMBER , NUMBER )|\
         math.fmod( NUMBER , 3)|math.pow( SMALL , 2)|math.sqrt(math.abs( NUMBER ))|select('#', MANY )|#( LIST )|table.maxn(t)|( WORD ):len()",
    ),
    (
        "TEXT",
        r#"''|'a'|"B"|'10'|' 7 '|'\n\\\'\065'|KEYS[1]"#,
        "'a'|ARGV[1]|ARGV[2]|TEXT .. TEXT|TEXT .. NUMBER|WORD|WORD|tostring( NUMBER )",
    ),
    (
        "TEST",
        "a == b|not a|a ~= ARGV[1]",
        "( ANY ) == ( ANY )|( ANY ) ~= ( ANY )|NUMBER ORDER NUMBER|TEXT ORDER TEXT|a ORDER b|not ANY",
    ),
    (
        "ENTRY",
        "1|x = b|f(1, 2)",
        "ANY|MANY|CALL|x = ANY|y = CALL|[ WORD ] = MANY",
    ),
    (
        "RAISED",
        "{7}|nil|true|7|'why'",
        "LIST|WORD|NUMBER|TEST|nil|{err = 'BAD thing'}",
    ),
    ("SMALL", "0|1|2|3|-1|-2|7", "1|2|-3"),
    (
        "WORD",
        r"'ab12'|'a-b_c'|''|'x=1,y=22'|[[a%b]]|[=[]]]=]|'ff'",
        "'ab12'|'x=1,y=22'|( WORD ):upper()|string.lower( WORD )|( WORD ):sub( SMALL , SMALL )|string.sub( WORD , SMALL )|\
         string.rep( WORD , SMALL )|( WORD ):reverse()|string.char(65, 98)|table.concat({ WORD , NUMBER }, WORD )|\
         string.format( FORMAT , ( NUMBER ) % 1000 - 300)|string.format( FORMAT , SMALL )|string.format('%s%%%-5s%3.1s', WORD , WORD , WORD )|\
         (string.gsub( WORD , PATTERN , '<%0%1>'))|redis.sha1hex( WORD )",
    ),
    (
        "FORMAT",
        "'%d'|'%5.2f'|'%g'|'%x'|'%e'",
        "'%d'|'%05d'|'%+.3d'|'%-6i'|'%.0f'|'%08.2f'|'%g'|'%.3g'|'%G'|'%.2e'|'%x'|'%04X'|'%o'|'%s'",
    ),
    (
        "PATTERN",
        "'%d+'|'(%a)=(%d*)'|'^a'|'.-b'|'[^,]+$'|''",
        "'%d+'|'(%a)=(%d*)'|'^(a?)(.)'|'()%W'|'[a-b_]*'|'[^%d,]+'|'(.-)%d$'|'((%l)%l)'|'%%'|'[]]'|'b'|'('|'[a'",
    ),
    (
        "LIST",
        "{}|{1, 2, 3}|ARGV",
        "{ NUMBER , WORD }|{ WORD , WORD , NUMBER , }|(function() local l = {3, b, 1, 2} table.sort(l) return l end)()|\
         (function() local l = { WORD , WORD , WORD } table.sort(l, function(x, y) return x > y end) return l end)()",
    ),
    (
        "MANY",
        "f(1, 2)|f()|unpack(ARGV)",
        "f( ANY , ANY )|f( MANY )|unpack( LIST )|unpack( LIST , SMALL , SMALL )|select( SMALL , 1, 2, 3)|math.modf( NUMBER )|\
         string.find( WORD , PATTERN )|( WORD ):find( WORD , SMALL , true)|string.match( WORD , PATTERN , SMALL )|\
         string.gsub( WORD , PATTERN , string.upper, SMALL )|( WORD ):gsub( PATTERN , {x = 1, ab = false})|\
         ( WORD ):byte( SMALL , SMALL )|next( LIST )|pcall(f, ANY )",
    ),
    (
        "COLLECTION",
        "redis.pcall('hgetall', KEYS[1])|redis.pcall('zrange', KEYS[1], 0, -1, 'withscores')",
        "redis.pcall('hset', KEYS[1], WORD , NUMBER )|redis.pcall('hmget', KEYS[1], 'a', WORD )|\
         redis.pcall('zscore', KEYS[1], 'a')|redis.pcall('zcount', KEYS[1], '-inf', NUMBER )",
    ),
    ("ORDER", "<|<=|>|>=", "<|<=|>|>="),
    (
        "CALL",
        "redis.call('get', KEYS[1])|redis.pcall('incr', KEYS[1])",
        "redis.call('GET', KEYS[1])|redis.call('del', KEYS[1])|redis.call('set', KEYS[1], ANY )|\
         redis.call('set', KEYS[1], NUMBER )|redis.pcall('set', KEYS[1], TEXT , 'NX')|\
         redis.call('incrby', KEYS[1], NUMBER )|redis.pcall('decrby', KEYS[1], ANY )|COLLECTION|COLLECTION",
    ),
];

pub fn any(random: &mut StdRng) -> String {
    expand(
        random,
        "local a local b, t = 5, {} local function f(...) return ... end a = CALL STATEMENT STATEMENT return { ANY , b, t}",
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
