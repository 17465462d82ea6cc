//! Valid calls for the random tests to mutate. Random words alone rarely get past a long syntax.

/// Creates what the samples need besides [`Database::fill`](super::Database::fill) and the entries of the stream `x`.
pub(super) const SETUP: &str = "XGROUP CREATE x g 0; XREADGROUP GROUP g c COUNT 2 STREAMS x >; PFADD p a b c; \
                                GEOADD o 13 38 m0 15 37 m1; HEXPIRE h 100 FIELDS 2 m0 m2";

/// One call per line. `PAYLOAD` stands for the reply of a `DUMP`.
pub(super) const SAMPLES: &str = "\
bitcount k 0 -1 bit
bitfield k get i64 0 overflow sat incrby u63 #1 1 set i8 3 1
bitfield_ro k get u8 0
bitop xor d k p
bitpos k 1 0 -1 byte
blmove l d left right 1
blmpop 1 2 d l left count 2
blpop d l 1
brpop d l 1
brpoplpush l d 1
bzmpop 1 2 d z min count 2
bzpopmax d z 1
bzpopmin d z 1
copy x d db 2 replace
dump x
eval return(redis.call(unpack(ARGV))) 0 scan 0 match * count 1
eval return(redis.call(unpack(ARGV))) 0 select 1
eval_ro return(redis.call('zrange',KEYS[1],unpack(ARGV))) 1 z 0 -1 withscores
evalsha 0 1 k
evalsha_ro 0 1 k
fcall f 1 k
fcall_ro f 1 k
geoadd o ch 1 2 m2
geodist o m0 m1 km
geohash o m0
geopos o m0
georadius o 15 37 200 km count 1 any store d
georadius_ro o 15 37 200 km withdist withcoord
georadiusbymember o m0 200 km desc storedist d
georadiusbymember_ro o m0 200 km withhash
geosearch o fromlonlat 15 37 bybox 400 400 km asc count 2
geosearchstore d o frommember m0 byradius 200 km storedist
hexpire h 1 lt fields 2 m0 m1
hexpireat h 1 xx fields 2 m0 m1
hexpiretime h fields 2 m0 m1
hgetdel h fields 2 m0 m1
hgetex h px 1 fields 2 m0 m1
hpersist h fields 2 m0 m1
hpexpire h 70 fields 2 m0 m1
hpexpireat h 9223372036854775807 gt fields 1 m0
hpexpiretime h fields 1 m0
hpttl h fields 1 m0
hsetex h fxx ex 70 fields 2 m0 1 m1 2
httl h fields 1 m0
getbit k 1
memory usage x samples 1
move x 2
object encoding x
pfadd p d
pfcount p d
pfmerge d p
restore d 70 PAYLOAD replace idletime 1
setbit k 70 1
sort l by *->m0 get # get * limit 0 2 store d
xack x g 1-1
xadd x maxlen ~ 1 limit 200 * f v
xadd x minid 2 999-* f v
xautoclaim x g e 0 0 count 1
xclaim x g e 0 1-1 3-1 idle 1 time 1 retrycount 1 force lastid 3
xdel x 1-1 2-1
xgroup create x e $ mkstream entriesread 1
xgroup createconsumer x g e
xgroup delconsumer x g c
xgroup destroy x g
xgroup setid x g 0 entriesread 1
xinfo consumers x g
xinfo groups x
xinfo stream x full count 1
xlen x
xpending x g
xpending x g idle 0 - + 2 c
xrange x (1 + count 2
xread count 1 block 1 streams x d 0 $
xreadgroup group g c count 1 block 1 streams x >
xreadgroup group g c streams x 0
xrevrange x + - count 2
xsetid x 999 entriesadded 999 maxdeletedid 1
xtrim x maxlen 1";
