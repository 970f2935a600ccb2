// The lock recipes of the Redis documentation on Jedis. judge.py describes the protocol.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URI;
import java.util.List;
import java.util.Properties;
import java.util.UUID;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.Transaction;
import redis.clients.jedis.params.SetParams;

public class Driver {
    static final long TTL_MS = Long.parseLong(System.getenv("TTL")) * 1000;
    static final String OWNER = UUID.randomUUID().toString();
    static final String IF_OWNER = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call(%s) or 0";
    static final String EXTEND = IF_OWNER.formatted("'PEXPIRE', KEYS[1], ARGV[2]");
    static final String RELEASE = IF_OWNER.formatted("'DEL', KEYS[1]");

    static Jedis jedis;

    static boolean withScript(String name, boolean extend) {
        String script = jedis.scriptLoad(extend ? EXTEND : RELEASE);
        return jedis.evalsha(script, List.of(name), List.of(OWNER, Long.toString(TTL_MS))).equals(1L);
    }

    static boolean withWatch(String name, boolean extend) {
        jedis.watch(name);
        if (!OWNER.equals(jedis.get(name))) {
            jedis.unwatch();
            return false;
        }
        Transaction transaction = jedis.multi();
        if (extend) {
            transaction.pexpire(name, TTL_MS);
        } else {
            transaction.del(name);
        }
        return List.of(1L).equals(transaction.exec());
    }

    static String version() throws IOException {
        Properties properties = new Properties();
        properties.load(Jedis.class.getResourceAsStream("/META-INF/maven/redis.clients/jedis/pom.properties"));
        return properties.getProperty("version");
    }

    static String reply(String consumer, String operation, String argument) throws IOException {
        if (operation.equals("open")) {
            jedis = new Jedis(URI.create(argument));
            return "ok " + version();
        }
        if (operation.equals("acquire")) {
            return "ok " + (jedis.set(argument, OWNER, SetParams.setParams().nx().px(TTL_MS)) != null);
        }
        boolean extend = operation.equals("extend");
        boolean held = consumer.equals("jedis-watch-lock") ? withWatch(argument, extend) : withScript(argument, extend);
        return held ? "ok" : "error the lock is not held";
    }

    public static void main(String[] arguments) throws IOException {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            try {
                System.out.println(reply(words[0], words[1], words[2]));
            } catch (RuntimeException error) {
                System.out.println("error " + error.toString().replaceAll("\\s+", " "));
            }
        }
    }
}
