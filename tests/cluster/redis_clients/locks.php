<?php
// Locks with Laravel's cache over phpredis, as ../lock_clients.py tells it to: `locks.php URL`.
require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';

$redis = new Illuminate\Redis\RedisManager(null, 'phpredis', ['default' => ['url' => $argv[1]]]);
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
            'token' => ($token = $redis->executeRaw(['TENURE.TOKEN', $key, $value]))
                ? (int) $token : false,
            'delete_two' => (bool) $redis->del($key, $value),
            'own_script' => (bool) $redis->eval('return 1', 1, $key),
        }), "\n";
    } catch (RedisException $error) {
        echo 'error ', $error->getMessage(), "\n";
    }
}
