// The consumers that run in a Spring Boot application, which Boot configures from the URL alone.
package consumers;

import static consumers.Driver.LIMIT;
import static consumers.Driver.TTL;

import consumers.Driver.Operation;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.cache.Cache;
import org.springframework.cache.CacheManager;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cloud.gateway.filter.ratelimit.RedisRateLimiter;
import org.springframework.context.ApplicationContext;
import org.springframework.core.io.ClassPathResource;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.core.ReactiveStringRedisTemplate;
import org.springframework.data.redis.core.script.RedisScript;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.integration.redis.util.RedisLockRegistry.RedisLockType;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import tools.jackson.databind.json.JsonMapper;

record Spring(ApplicationContext context) {
    /** A start takes seconds, so consumers with the same settings share an application. */
    static final Map<Object, Spring> STARTED = new HashMap<>();
    static final HttpClient HTTP = HttpClient.newHttpClient();

    @EnableAutoConfiguration
    @EnableCaching
    @RestController
    static class Application {
        @GetMapping("/session/{operation}")
        String session(@PathVariable String operation, String user, HttpServletRequest request) {
            HttpSession session = request.getSession(operation.equals("create"));
            if (session == null) {
                return "";
            }
            switch (operation) {
                case "create" -> session.setAttribute("user", user);
                case "rotate" -> request.changeSessionId();
                case "destroy" -> session.invalidate();
                default -> {
                    return (String) session.getAttribute("user");
                }
            }
            return session.getId();
        }
    }

    static Spring at(String url, String client, String... settings) {
        return STARTED.computeIfAbsent(List.of(url, client, List.of(settings)), key -> new Spring(
                new SpringApplicationBuilder(Application.class)
                        .properties("spring.data.redis.url=" + url, "spring.data.redis.client-type=" + client)
                        .properties("server.port=0", "management.endpoint.health.show-details=always")
                        .properties(settings)
                        .run()));
    }

    String get(String path, String sessionId) throws Exception {
        String port = context.getEnvironment().getProperty("local.server.port");
        var request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path))
                .header("Cookie", "SESSION=" + Base64.getEncoder().encodeToString(sessionId.getBytes()));
        var response = HTTP.send(request.build(), BodyHandlers.ofString());
        if (response.statusCode() != 200) {
            throw new IllegalStateException(response.body());
        }
        return response.body();
    }

    Map<String, Operation> sessions() {
        return Map.of(
                "create", user -> get("/session/create?user=" + user, ""),
                "read", id -> get("/session/read", id),
                "refresh", id -> get("/session/read", id),
                "rotate", id -> get("/session/rotate", id),
                "destroy", id -> get("/session/destroy", id));
    }

    Map<String, Operation> cache() {
        Cache cache = context.getBean(CacheManager.class).getCache("consumers");
        return Map.of(
                "put", name -> cache.get(name, () -> name),
                "get", name -> Objects.requireNonNullElse(cache.get(name, String.class), ""),
                "evict", name -> {
                    cache.evict(name);
                    return "";
                },
                "clear", name -> {
                    cache.clear();
                    return "";
                },
                "health", name -> JsonMapper.shared().readTree(get("/actuator/health", "")).at("/components/redis/status").asString());
    }

    Map<String, Operation> shedLock() {
        var locks = new RedisLockProvider(context.getBean(RedisConnectionFactory.class));
        Map<String, SimpleLock> held = new HashMap<>();
        return Map.of(
                "acquire", name -> {
                    var lock = locks.lock(new LockConfiguration(Instant.now(), name, TTL, Duration.ZERO));
                    lock.ifPresent(acquired -> held.put(name, acquired));
                    return lock.isPresent();
                },
                "extend", name -> held.put(name, held.get(name).extend(TTL, Duration.ZERO).orElseThrow()) != null,
                "release", name -> {
                    held.remove(name).unlock();
                    return "";
                });
    }

    /** Without a type, the registry keeps its default. */
    Map<String, Operation> lockRegistry(RedisLockType type) {
        var locks = new RedisLockRegistry(context.getBean(RedisConnectionFactory.class), "locks", TTL);
        if (type != null) {
            locks.setRedisLockType(type);
        }
        return Map.of(
                "acquire", name -> locks.obtain(name).tryLock(),
                "extend", name -> {
                    locks.renewLock(name);
                    return "";
                },
                "release", name -> {
                    locks.obtain(name).unlock();
                    return "";
                });
    }

    /** Built as the gateway's own configuration does, which cannot run beside Spring MVC. */
    @SuppressWarnings({"rawtypes", "unchecked"})
    Map<String, Operation> gatewayLimiter() {
        RedisScript script = RedisScript.of(new ClassPathResource("META-INF/scripts/request_rate_limiter.lua"), List.class);
        var limiter = new RedisRateLimiter(context.getBean(ReactiveStringRedisTemplate.class), script, null);
        int cost = (int) TTL.toSeconds() / LIMIT;
        var limit = new RedisRateLimiter.Config().setReplenishRate(1).setBurstCapacity(LIMIT * cost).setRequestedTokens(cost);
        limiter.getConfig().put("route", limit);
        return Map.of("hit", name -> limiter.isAllowed("route", name).block().isAllowed());
    }
}
