<?php
// The PHP consumers. judge.py describes the protocol.

use Illuminate\Cache;
use Illuminate\Redis\RedisManager;
use Illuminate\Session;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\RedisSessionHandler;
use Symfony\Component\Lock;
use Symfony\Component\RateLimiter;

foreach (['Cache', 'Redis', 'Session'] as $component) {
    require_once "Illuminate/$component/autoload.php";
}
foreach (['Cache', 'HttpFoundation', 'Lock', 'RateLimiter'] as $component) {
    require_once "Symfony/Component/$component/autoload.php";
}
require_once 'Predis/autoload.php';

define('LIMIT', (int) getenv('LIMIT'));
define('TTL', (int) getenv('TTL'));

// Regular output would count as a sent response, after which PHP starts no session.
ini_set('display_errors', '0');
ini_set('session.use_cookies', '0');
ini_set('session.cache_limiter', '');
// PHP reports a failed session handler only with a warning.
set_error_handler(fn ($level, $message) => throw new ErrorException($message), E_WARNING);

function phpredis(string $url): Redis
{
    $parts = parse_url($url);
    $redis = new Redis();
    $redis->connect($parts['host'], $parts['port'] ?? 6379);
    isset($parts['pass']) && $redis->auth(urldecode($parts['pass']));
    $parts['path'] === '/0' || $redis->select((int) substr($parts['path'], 1));
    return $redis;
}

function usePhpredisHandler(string $url): void
{
    $parts = parse_url($url) + ['port' => 6379];
    $query = 'database=' . substr($parts['path'], 1) . (isset($parts['pass']) ? "&auth={$parts['pass']}" : '');
    ini_set('session.save_handler', 'redis');
    ini_set('session.save_path', "tcp://{$parts['host']}:{$parts['port']}?$query");
    ini_set('redis.session.locking_enabled', '1');
    ini_set('redis.session.lock_expire', (string) TTL);
    ini_set('redis.session.lock_retries', '1');
}

function nativeSessions(): array
{
    $request = function (string $id, callable $action) {
        session_id($id);
        session_start();
        try {
            return $action();
        } finally {
            session_write_close();
        }
    };
    return [
        'create' => fn ($user) => $request('', function () use ($user) {
            $_SESSION['user'] = $user;
            return session_id();
        }),
        'read' => fn ($id) => $request($id, fn () => $_SESSION['user'] ?? ''),
        'refresh' => fn ($id) => $request($id, fn () => ''),
        'rotate' => fn ($id) => $request($id, fn () => session_regenerate_id(true) ? session_id() : $id),
        'destroy' => fn ($id) => $request($id, session_destroy(...)),
    ];
}

function locks(callable $create, callable $acquire, ?callable $extend = null): array
{
    $held = new ArrayObject();
    return array_filter([
        'acquire' => fn ($name) => $acquire($held[$name] = $create($name)),
        'extend' => $extend ? fn ($name) => $extend($held[$name]) : null,
        'release' => fn ($name) => $held[$name]->release(),
    ]);
}

function laravelRedis(string $url): RedisManager
{
    return new RedisManager(null, 'phpredis', ['default' => ['url' => $url, 'port' => 6379]]);
}

function laravelCache(string $url): Cache\Repository
{
    return new Cache\Repository(new Cache\RedisStore(laravelRedis($url)));
}

// Maps a name to its Debian package, and to a function that returns the operations for a URL.
$consumers = [
    'phpredis-session' => ['php-redis', function ($url) {
        usePhpredisHandler($url);
        return nativeSessions();
    }],

    'predis-session' => ['php-predis', function ($url) {
        (new Predis\Session\Handler(new Predis\Client($url)))->register();
        return nativeSessions();
    }],

    'symfony-session' => ['php-symfony-http-foundation', function ($url) {
        session_set_save_handler(new RedisSessionHandler(phpredis($url)));
        return nativeSessions();
    }],

    'laravel-session' => ['php-illuminate-session', function ($url) {
        $handler = new Session\CacheBasedSessionHandler(laravelCache($url), TTL / 60);
        $load = fn ($id) => tap(new Session\Store('session', $handler, $id))->start();
        $save = fn ($session) => tap($session)->save()->getId();
        return [
            'create' => fn ($user) => $save(tap($load(null))->put('user', $user)),
            'read' => fn ($id) => $load($id)->get('user'),
            'refresh' => fn ($id) => $save($load($id)),
            'rotate' => fn ($id) => $save(tap($load($id))->migrate(true)),
            'destroy' => fn ($id) => $save(tap($load($id))->invalidate()),
        ];
    }],

    'phpredis-session-lock' => ['php-redis', function ($url) {
        usePhpredisHandler($url);
        return [
            // Without the lock, phpredis raises a notice and starts a session that it will not save.
            'acquire' => function ($id) {
                session_id($id);
                error_clear_last();
                session_start();
                $refused = str_contains(error_get_last()['message'] ?? '', 'lock');
                $refused && session_abort();
                return !$refused;
            },
            'release' => fn () => session_abort(),
        ];
    }],

    'symfony-lock' => ['php-symfony-lock', function ($url) {
        $factory = new Lock\LockFactory(new Lock\Store\RedisStore(phpredis($url)));
        return locks(
            fn ($name) => $factory->createLock($name, TTL),
            fn ($lock) => $lock->acquire(),
            fn ($lock) => $lock->refresh(),
        );
    }],

    'laravel-lock' => ['php-illuminate-cache', function ($url) {
        $cache = laravelCache($url);
        return locks(fn ($name) => $cache->lock($name, TTL), fn ($lock) => $lock->get());
    }],

    'symfony-rate-limiter' => ['php-symfony-rate-limiter', function ($url) {
        $redis = phpredis($url);
        $locks = new Lock\LockFactory(new Lock\Store\RedisStore($redis));
        $policy = ['id' => 'api', 'policy' => 'sliding_window', 'limit' => LIMIT, 'interval' => TTL . ' seconds'];
        return ['hit' => function ($name) use ($redis, $locks, $policy) {
            // The rest of the key is a hash, which the judge could not find.
            $storage = new RateLimiter\Storage\CacheStorage(new RedisAdapter($redis, $name));
            $factory = new RateLimiter\RateLimiterFactory($policy, $storage, $locks);
            return $factory->create($name)->consume()->isAccepted();
        }];
    }],

    'laravel-rate-limiter' => ['php-illuminate-cache', function ($url) {
        $limiter = new Cache\RateLimiter(laravelCache($url));
        return ['hit' => fn ($name) => $limiter->attempt($name, LIMIT, fn () => true, TTL)];
    }],

    'laravel-throttle' => ['php-illuminate-redis', function ($url) {
        $redis = laravelRedis($url);
        return ['hit' => fn ($name) => $redis->throttle($name)->allow(LIMIT)->every(TTL)->block(0)
            ->then(fn () => true, fn () => false)];
    }],

    // Without a callback, a funnel keeps each slot until it expires.
    'laravel-funnel' => ['php-illuminate-redis', function ($url) {
        $redis = laravelRedis($url)->connection();
        return ['hit' => function ($name) use ($redis) {
            try {
                return (new Illuminate\Redis\Limiters\ConcurrencyLimiter($redis, $name, LIMIT, TTL))->block(0);
            } catch (Illuminate\Contracts\Redis\LimiterTimeoutException) {
                return false;
            }
        }];
    }],
];

$operations = [];
while ($line = fgets(STDIN)) {
    [$name, $operation, $argument] = explode(' ', trim($line));
    try {
        if ($operation === 'open') {
            session_abort();
            [$package, $create] = $consumers[$name];
            $operations = $create($argument);
            $reply = 'ok ' . strtok(exec("dpkg-query --show --showformat='\${Version}' $package"), '+-');
        } elseif (isset($operations[$operation])) {
            $value = $operations[$operation]($argument);
            $reply = 'ok ' . (is_bool($value) ? json_encode($value) : $value);
        } else {
            $reply = 'unsupported';
        }
    } catch (Throwable $error) {
        for ($reply = 'error'; $error; $error = $error->getPrevious()) {
            $reply .= ' ' . preg_replace('/\s+/', ' ', $error->getMessage());
        }
    }
    fwrite(STDOUT, "$reply\n");
}
