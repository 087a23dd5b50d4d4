<?php
// Locks with Laravel's cache, as ../lock_clients.py tells it to: `locks.php DRIVER URL`.
require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';

[, $driver, $url] = $argv;
if ($driver === 'predis') {
    require 'Predis/autoload.php';
}
$server = ['url' => $url];
if ($ports = getenv('SENTINELS')) {
    $password = parse_url($url, PHP_URL_PASS);
    // Predis never returns to a sentinel that has failed, so the list has each one twice.
    $server = array_map(fn ($port) => "tcp://127.0.0.1:$port?timeout=10",
        explode(',', "$ports,$ports"));
    $server['options'] = ['replication' => 'sentinel', 'service' => 'mymaster',
        'parameters' => ['password' => $password, 'database' => 1]];
}
$redis = new Illuminate\Redis\RedisManager(null, $driver, ['default' => $server]);
$cache = new Illuminate\Cache\RedisStore($redis);

while ($line = fgets(STDIN)) {
    [$verb, $key, $value, $ttl_ms] = explode(' ', trim($line));
    try {
        $lock = $cache->lock($key, intdiv((int) $ttl_ms, 1000), $value);
        echo json_encode(match ($verb) {
            'acquire' => $lock->get(),
            // Protected in Laravel 8.
            'owned' => (fn () => $this->isOwnedByCurrentProcess())->call($lock),
            'release' => $cache->restoreLock($key, $value)->release(),
            'force_release' => $lock->forceRelease() ?? true,
            'cache_add' => $cache->add($key, $value, intdiv((int) $ttl_ms, 1000)),
            'token' => ($token = $redis->executeRaw(['TENURE.TOKEN', $key, $value]))
                ? (int) $token : false,
            'delete_two' => (bool) $redis->del($key, $value),
            'hash_script' => (bool) $redis->eval("redis.call('hlen', KEYS[1])", 1, $key),
        }), "\n";
    } catch (RedisException | Predis\PredisException $error) {
        echo 'error ', $error->getMessage(), "\n";
    }
}
