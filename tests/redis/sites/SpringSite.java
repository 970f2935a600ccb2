// A Spring Boot application with sessions and two locks. Its application.properties is the code block of the manual.
package consumers;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.locks.Lock;
import java.util.function.Supplier;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.http.ResponseEntity;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

@EnableAutoConfiguration
@RestController
public class SpringSite {
    static final Duration LOCK_TTL = Duration.ofSeconds(2);
    static final long HOLD_MS = 200;

    final RedisLockRegistry registry;
    final RedisLockProvider shedLock;

    SpringSite(RedisConnectionFactory redis) {
        registry = new RedisLockRegistry(redis, "locks", LOCK_TTL);
        shedLock = new RedisLockProvider(redis);
    }

    @GetMapping("/spring-session")
    Map<String, Object> user(String user, HttpServletRequest request) {
        HttpSession session = request.getSession(user != null);
        if (user != null) {
            session.setAttribute("user", user);
        }
        return Collections.singletonMap("user", session == null ? null : session.getAttribute("user"));
    }

    @GetMapping("/spring-lock")
    ResponseEntity<List<Double>> registryLock() throws InterruptedException {
        Lock lock = registry.obtain("report");
        return holding(() -> lock.tryLock() ? Optional.of(lock::unlock) : Optional.empty());
    }

    @GetMapping("/shedlock")
    ResponseEntity<List<Double>> scheduledLock() throws InterruptedException {
        return holding(() -> shedLock.lock(new LockConfiguration(Instant.now(), "report", LOCK_TTL, Duration.ZERO))
                .map(lock -> lock::unlock));
    }

    /** Returns from when until when it held the lock, or nothing. `acquire` returns the function that releases it. */
    static ResponseEntity<List<Double>> holding(Supplier<Optional<Runnable>> acquire) throws InterruptedException {
        // one percent for clock drift
        double validUntil = monotonic() + 0.99 * LOCK_TTL.toSeconds();
        Optional<Runnable> release = acquire.get();
        if (release.isEmpty()) {
            return ResponseEntity.ok().build();
        }
        double acquired = monotonic();
        Thread.sleep(HOLD_MS);
        List<Double> held = List.of(acquired, Math.min(monotonic(), validUntil));
        try {
            release.get().run();
        } catch (RuntimeException error) {
            error.printStackTrace();
            return ResponseEntity.internalServerError().body(held);
        }
        return ResponseEntity.ok(held);
    }

    static double monotonic() {
        return System.nanoTime() / 1e9;
    }

    public static void main(String[] arguments) {
        SpringApplication.run(SpringSite.class, arguments);
    }
}
