//! Random commands on the key `k`, most of them valid.

use bytes::Bytes;
use fastrand::Rng;

/// Stands for the payload of the latest `DUMP`, which differs between the two sides.
pub(crate) const PAYLOAD: &str = "payload";

/// Names, and their arguments. `<a|b>` is one of the choices, `[a|b]` one or none, and `{a|b}` up
/// to three. A capital letter is a word of [`pool`], and `,` joins the words of a choice.
const FORMS: &[(&str, &str)] = &[
    ("del unlink exists touch mget sinter sunion sdiff", "k {k}"),
    (
        "type ttl pttl expiretime pexpiretime persist dump get getdel strlen incr decr",
        "k",
    ),
    ("hlen hkeys hvals hgetall scard smembers zcard llen", "k"),
    ("rename renamenx rpoplpush", "k k"),
    ("copy", "k k {replace|db,I}"),
    ("expire pexpire expireat pexpireat", "k T {nx|xx|gt|lt}"),
    (
        "restore",
        "k <0|T> payload {replace|replace|absttl|idletime,I|freq,I}",
    ),
    ("set", "k M {nx|xx|get|keepttl|ex,T|px,T|exat,T|pxat,T}"),
    ("getex", "k {persist|ex,T|px,T|exat,T|pxat,T}"),
    ("setex psetex", "k T M"),
    (
        "setnx getset append hget hexists hstrlen sismember zscore zrank zrevrank",
        "k M",
    ),
    ("mset msetnx", "k M {k,M}"),
    ("getrange substr lrange ltrim zremrangebyrank", "k I I"),
    ("setrange lset lrem", "k I M"),
    ("incrby decrby lindex", "k I"),
    ("incrbyfloat", "k F"),
    ("hset hmset", "k M M {M,M}"),
    ("hsetnx", "k M M"),
    ("hincrby", "k M I"),
    ("hincrbyfloat", "k M F"),
    (
        "hdel hmget sadd srem smismember zrem zmscore lpush rpush lpushx rpushx",
        "k M {M}",
    ),
    ("hrandfield", "k [I|I,withvalues]"),
    ("zrandmember", "k [I|I,withscores]"),
    ("spop srandmember zpopmin zpopmax lpop rpop", "k [I]"),
    ("hscan sscan zscan", "k <0|0|0|I> {match,G|count,I}"),
    ("smove", "k k M"),
    ("sintercard", "<1,k|2,k,k> {limit,I}"),
    ("zadd", "k {nx|xx|gt|lt|ch|incr} S M {S,M}"),
    ("zincrby", "k S M"),
    ("zmpop", "<1,k|2,k,k> <min|max> {count,I}"),
    ("lmpop", "<1,k|2,k,k> <left|right> {count,I}"),
    (
        "zrange",
        "k <I,I|B,B,byscore|L,L,bylex> {rev|withscores|limit,I,I}",
    ),
    ("zrevrange", "k I I [withscores|limit,I,I|rev]"),
    (
        "zrangebyscore zrevrangebyscore",
        "k B B {withscores|limit,I,I}",
    ),
    ("zrangebylex zrevrangebylex", "k L L [limit,I,I|withscores]"),
    ("zcount zremrangebyscore", "k B B"),
    ("zlexcount zremrangebylex", "k L L"),
    ("lmove", "k k <left|right> <left|right>"),
    ("linsert", "k <before|after> M M"),
    ("lpos", "k M {rank,I|count,I|maxlen,I}"),
];

/// Returns the words that a letter stands for, with `|` between them.
fn pool(letter: &str) -> &str {
    match letter {
        "M" => "a|a|b|c|ab|B||0|1|7|-3|10|007|1.5|-0|\u{e9}|a\r\nb|9223372036854775807",
        "I" => "0|0|1|1|2|3|5|20|-1|-1|-2|-3|-5|-20",
        "T" => "2000000|5000000|4000000000|5000000000000|5000000000499|5000000000500|0|-1",
        "F" => "1|-1|0.5|-2.25|1e3|.125|5.|+3|0|-0|0.1|10.6|1E-2|inf",
        "S" => "0|1|1|2|-1|1.5|0.1|-0|1e20|1.7e308|1e-5|5e-324|123456789.125|inf|+inf|-inf",
        "B" => "-inf|+inf|(inf|(-inf|0|(0|1|(1|2|(2|-1|1.5|(1.5|-0|(|1e400",
        "L" => "-|-|+|+|[a|(a|[b|(b|[ab|[|(|[1|(7|[c",
        "?" => {
            "|x| 1|1 |+1|01|-0|1.0|1e|.|nan|infinity|1e400|1e-400|1e5000|-|+|(|k|0|1|-1|2|300|nx\
             |count|limit|withscores|left|9223372036854775807|-9223372036854775807\
             |-9223372036854775808|9223372036854775808|4611686018427387904|18446744073709551616"
        }
        word => word,
    }
}

fn choose<'a>(choices: &'a str, rng: &mut Rng) -> &'a str {
    rng.choice(choices.split('|').collect::<Vec<_>>()).unwrap()
}

/// Returns the words of a command with this name.
pub(crate) fn command(name: &str, rng: &mut Rng) -> Vec<Bytes> {
    let form = FORMS
        .iter()
        .find(|(names, _)| names.split(' ').any(|other| other == name));
    let mut words = expand(
        name,
        form.unwrap_or_else(|| panic!("no form for {name}")).1,
        rng,
    );
    while rng.u8(..6) == 0 && words.len() > 1 {
        let position = rng.usize(1..words.len());
        let junk = choose(pool("?"), rng).to_owned().into();
        match rng.u8(..5) {
            0 => drop(words.remove(position)),
            1 => words.insert(position + 1, junk),
            2 => words[position - 1] = words[position - 1].to_ascii_uppercase().into(),
            _ => words[position] = junk,
        }
    }
    words
}

/// Returns the words of a command in one form.
pub(crate) fn expand(name: &str, form: &str, rng: &mut Rng) -> Vec<Bytes> {
    let mut words = vec![name.to_owned()];
    for part in form.split(' ') {
        let times = match &part[..1] {
            "{" => [0, 0, 1, 1, 2, 3][rng.usize(..6)],
            "[" => rng.u8(..4).min(1),
            _ => 1,
        };
        for _ in 0..times {
            let choice = choose(part.trim_matches(['<', '>', '[', ']', '{', '}']), rng);
            words.extend(choice.split(',').map(|letter| {
                match letter {
                    "G" => (0..rng.u8(..6))
                        .map(|_| choose(r"*|*|?|[|]|^|-|\|a|b|c|1", rng))
                        .collect(),
                    _ => choose(pool(letter), rng).to_owned(),
                }
            }));
        }
    }
    words.into_iter().map(Bytes::from).collect()
}
