// The driver of the Java consumers. judge.py describes the protocol.
package consumers;

import static java.util.Map.entry;

import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Map;
import java.util.function.Function;
import java.util.regex.Pattern;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.integration.redis.util.RedisLockRegistry.RedisLockType;

public class Driver {
    static final int LIMIT = Integer.parseInt(System.getenv("LIMIT"));
    static final Duration TTL = Duration.ofSeconds(Long.parseLong(System.getenv("TTL")));

    interface Operation {
        Object apply(String argument) throws Exception;
    }

    /** The jar whose version it reports, and a function that returns the operations for a URL. */
    record Consumer(String jar, Function<String, Map<String, Operation>> create) {}

    static Consumer spring(String jar, String client, Function<Spring, Map<String, Operation>> create, String... settings) {
        return new Consumer(jar, url -> create.apply(Spring.at(url, client, settings)));
    }

    static final String SESSION = "spring-session-data-redis";
    static final String INTEGRATION = "spring-integration-redis";
    static final Map<String, Consumer> CONSUMERS = Map.ofEntries(
            entry("spring-session-lettuce", spring(SESSION, "lettuce", Spring::sessions)),
            entry("spring-session-jedis", spring(SESSION, "jedis", Spring::sessions)),
            entry("spring-session-indexed",
                    spring(SESSION, "lettuce", Spring::sessions, "spring.session.data.redis.repository-type=indexed")),
            entry("spring-cache-lettuce", spring("spring-boot-cache", "lettuce", Spring::cache)),
            entry("spring-cache-jedis", spring("spring-boot-cache", "jedis", Spring::cache)),
            entry("shedlock-lettuce", spring("shedlock-core", "lettuce", Spring::shedLock)),
            entry("shedlock-jedis", spring("shedlock-core", "jedis", Spring::shedLock)),
            entry("spring-lock-lettuce", spring(INTEGRATION, "lettuce", app -> app.lockRegistry(null))),
            entry("spring-lock-jedis", spring(INTEGRATION, "jedis", app -> app.lockRegistry(null))),
            entry("spring-lock-pub-sub", spring(INTEGRATION, "lettuce", app -> app.lockRegistry(RedisLockType.PUB_SUB_LOCK))),
            entry("spring-cloud-gateway", spring("spring-cloud-gateway-server-webflux", "lettuce", Spring::gatewayLimiter)),
            entry("bucket4j-lettuce", new Consumer("bucket4j_jdk17-lettuce", Plain::bucket4jOnLettuce)),
            entry("bucket4j-jedis", new Consumer("bucket4j_jdk17-jedis", Plain::bucket4jOnJedis)),
            entry("lettuce-frontend", new Consumer("lettuce-core", url -> Plain.cacheFrontend(url, false))),
            entry("lettuce-frontend-optin", new Consumer("lettuce-core", url -> Plain.cacheFrontend(url, true))),
            entry("redisson-lock", new Consumer("redisson", Plain::redissonLock)),
            entry("redisson-limiter", new Consumer("redisson", Plain::redissonLimiter)),
            entry("jedis-script-lock", new Consumer("jedis", Plain::jedisScriptLock)),
            entry("jedis-watch-lock", new Consumer("jedis", Plain::jedisWatchLock)));

    /** The reply to `extend` and `release`. */
    static String held(boolean isHeld) {
        if (!isHeld) {
            throw new IllegalStateException("the lock is not held");
        }
        return "";
    }

    static String version(String jar) {
        var name = Pattern.compile(File.separator + jar + "-([0-9.]+)(\\.RELEASE)?\\.jar");
        return name.matcher(System.getProperty("java.class.path")).results().findFirst().orElseThrow().group(1);
    }

    public static void main(String[] arguments) throws IOException {
        PrintStream replies = System.out;
        // the libraries log to standard output
        System.setOut(System.err);
        Map<String, Operation> current = Map.of();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            try {
                if (words[1].equals("open")) {
                    Consumer consumer = CONSUMERS.get(words[0]);
                    current = consumer.create().apply(words[2]);
                    replies.println("ok " + version(consumer.jar()));
                } else if (current.containsKey(words[1])) {
                    replies.println("ok " + current.get(words[1]).apply(words[2]));
                } else {
                    replies.println("unsupported");
                }
            } catch (Exception error) {
                replies.println("error " + NestedExceptionUtils.getMostSpecificCause(error).toString().replaceAll("\\s+", " "));
            }
        }
        System.exit(0);
    }
}
