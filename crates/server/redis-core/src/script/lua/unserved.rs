//! The commands of Redis that a script cannot call here. `redis.call` chooses its error by these
//! lists: Redis forbids the command too, or this server lacks it.

/// Those that no script may call in Redis either.
const FORBIDDEN: &str = "acl auth bgrewriteaof bgsave blmove blpop brpop brpoplpush bzpopmax \
    bzpopmin client config debug discard evalsha evalsha_ro exec failover fcall fcall_ro function \
    hello latency module monitor multi psubscribe psync punsubscribe quit replconf replicaof reset \
    role save script shutdown slaveof ssubscribe subscribe sunsubscribe sync unsubscribe unwatch \
    wait watch";

/// Those that Redis 7.0 runs for a script, and the later ones for fields that expire.
const MISSING: &str = "asking bitcount bitfield bitfield_ro bitop bitpos blmpop bzmpop cluster \
    command dbsize flushall flushdb geoadd geodist geohash geopos georadius georadius_ro \
    georadiusbymember georadiusbymember_ro geosearch geosearchstore getbit hexpire hexpireat \
    hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl info \
    keys lastsave lcs lolwut memory migrate move object pfadd pfcount pfdebug pfmerge pfselftest \
    publish pubsub randomkey readonly readwrite restore-asking scan sdiffstore select setbit \
    sinterstore slowlog sort sort_ro spublish sunionstore swapdb xack xadd xautoclaim xclaim xdel \
    xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim zdiff zdiffstore \
    zinter zintercard zinterstore zrangestore zunion zunionstore";

/// Returns whether Redis refuses the command in a script too.
pub(super) fn is_forbidden(name: &[u8]) -> bool {
    find(FORBIDDEN, name).is_some()
}

/// Returns the name in lower case if Redis would run the command.
pub(super) fn missing(name: &[u8]) -> Option<&'static str> {
    find(MISSING, name)
}

fn find(names: &'static str, name: &[u8]) -> Option<&'static str> {
    names
        .split(' ')
        .find(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}
