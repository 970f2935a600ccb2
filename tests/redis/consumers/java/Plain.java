// The consumers that need no Spring.
package consumers;

import static consumers.Driver.LIMIT;
import static consumers.Driver.TTL;
import static consumers.Driver.held;

import consumers.Driver.Operation;
import io.github.bucket4j.BucketConfiguration;
import io.github.bucket4j.distributed.ExpirationAfterWriteStrategy;
import io.github.bucket4j.distributed.proxy.ProxyManager;
import io.github.bucket4j.redis.jedis.Bucket4jJedis;
import io.github.bucket4j.redis.lettuce.Bucket4jLettuce;
import io.lettuce.core.TrackingArgs;
import io.lettuce.core.support.caching.CacheAccessor;
import io.lettuce.core.support.caching.ClientSideCaching;
import java.net.URI;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.function.BiPredicate;
import org.redisson.Redisson;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.Transaction;
import redis.clients.jedis.params.SetParams;

class Plain {
    static final String OWNER = UUID.randomUUID().toString();
    static final String EXPIRE_IF_OWNER =
            "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('PEXPIRE', KEYS[1], ARGV[2]) or 0";
    static final ExpirationAfterWriteStrategy EXPIRY = ExpirationAfterWriteStrategy.fixedTimeToLive(TTL);

    static Map<String, Operation> bucket4jOnLettuce(String url) {
        return bucket4j(Bucket4jLettuce.casBasedBuilder(io.lettuce.core.RedisClient.create(url)).expirationAfterWrite(EXPIRY).build());
    }

    static Map<String, Operation> bucket4jOnJedis(String url) {
        return bucket4j(Bucket4jJedis.casBasedBuilder(RedisClient.create(url)).expirationAfterWrite(EXPIRY).build());
    }

    static Map<String, Operation> bucket4j(ProxyManager<byte[]> buckets) {
        var limits = BucketConfiguration.builder().addLimit(limit -> limit.capacity(LIMIT).refillGreedy(LIMIT, TTL)).build();
        return Map.of("hit", name -> buckets.getProxy(name.getBytes(), () -> limits).tryConsume(1));
    }

    static Map<String, Operation> cacheFrontend(String url, boolean isOptIn) {
        var connection = io.lettuce.core.RedisClient.create(url).connect();
        var tracking = TrackingArgs.Builder.enabled();
        var local = CacheAccessor.forMap(new ConcurrentHashMap<String, String>());
        var frontend = ClientSideCaching.enable(local, connection, isOptIn ? tracking.optin() : tracking);
        return Map.of(
                "put", name -> connection.sync().set(name, name),
                "evict", name -> connection.sync().del(name),
                "get", name -> {
                    if (isOptIn) {
                        connection.sync().clientCaching(true);
                    }
                    return Objects.toString(frontend.get(name), "");
                });
    }

    static RedissonClient redisson(String url) {
        Config config = new Config();
        config.useSingleServer().setAddress(url);
        return Redisson.create(config);
    }

    static Map<String, Operation> redissonLock(String url) {
        RedissonClient client = redisson(url);
        return Map.of(
                "acquire", name -> client.getLock(name).tryLock(0, TTL.toSeconds(), TimeUnit.SECONDS),
                "release", name -> {
                    client.getLock(name).unlock();
                    return "";
                });
    }

    static Map<String, Operation> redissonLimiter(String url) {
        RedissonClient client = redisson(url);
        return Map.of("hit", name -> {
            client.getRateLimiter(name).trySetRate(RateType.OVERALL, LIMIT, TTL, TTL);
            return client.getRateLimiter(name).tryAcquire();
        });
    }

    /** A lock recipe of the Redis documentation. `expire` extends the lock, or releases it with a TTL of 0. */
    static Map<String, Operation> recipe(Jedis jedis, BiPredicate<String, Long> expire) {
        return Map.of(
                "acquire", name -> jedis.set(name, OWNER, SetParams.setParams().nx().px(TTL.toMillis())) != null,
                "extend", name -> held(expire.test(name, TTL.toMillis())),
                "release", name -> held(expire.test(name, 0L)));
    }

    static Map<String, Operation> jedisScriptLock(String url) {
        Jedis jedis = new Jedis(URI.create(url));
        return recipe(jedis, (name, ms) ->
                jedis.evalsha(jedis.scriptLoad(EXPIRE_IF_OWNER), List.of(name), List.of(OWNER, ms.toString())).equals(1L));
    }

    static Map<String, Operation> jedisWatchLock(String url) {
        Jedis jedis = new Jedis(URI.create(url));
        return recipe(jedis, (name, ms) -> {
            jedis.watch(name);
            if (!OWNER.equals(jedis.get(name))) {
                jedis.unwatch();
                return false;
            }
            Transaction transaction = jedis.multi();
            transaction.pexpire(name, ms);
            return List.of(1L).equals(transaction.exec());
        });
    }
}
