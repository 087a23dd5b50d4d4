// Locks with a Java library, as ../lock_clients.py tells it to: `Locks LIBRARY URL`.
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.SetArgs;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import java.util.function.BiPredicate;
import java.util.function.BooleanSupplier;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.redisson.Redisson;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.params.SetParams;

final class Locks {
    record Held(Predicate<Duration> extend, BooleanSupplier release) {}

    interface Library {
        /** Returns null if the key is held. */
        Held acquire(String key, String value, Duration ttl) throws Exception;
    }

    static final String HOST = "127.0.0.1";
    static final List<Integer> SENTINELS = Arrays.stream(System.getenv("SENTINELS").split(","))
        .filter(port -> !port.isEmpty()).map(Integer::valueOf).toList();
    static URI url;
    static String password;

    /** The usual lock of a client that has none of its own. `eval` takes a script and its ARGV. */
    static Held plain(String value, BiPredicate<String, String[]> eval) {
        String ifMine = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call(%s) or 0";
        return new Held(
            ttl -> eval.test(ifMine.formatted("'pexpire', KEYS[1], ARGV[2]"),
                             new String[] {value, "" + ttl.toMillis()}),
            () -> eval.test(ifMine.formatted("'del', KEYS[1]"), new String[] {value}));
    }

    static Library jedis() {
        var login = DefaultJedisClientConfig.builder().password(password);
        var ofSentinels = login.build();
        var ofMaster = login.database(1).build();
        UnifiedJedis client = SENTINELS.isEmpty()
            ? RedisClient.builder().hostAndPort(HOST, url.getPort()).clientConfig(ofMaster).build()
            : RedisSentinelClient.builder().masterName("mymaster").clientConfig(ofMaster)
                .sentinels(SENTINELS.stream().map(port -> new HostAndPort(HOST, port))
                    .collect(Collectors.toSet()))
                .sentinelClientConfig(ofSentinels).build();
        return (key, value, ttl) ->
            client.set(key, value, new SetParams().nx().px(ttl.toMillis())) == null ? null
                : plain(value, (script, arguments) ->
                    client.eval(script, List.of(key), List.of(arguments)).equals(1L));
    }

    static RedisURI lettuceUri() {
        var uri = SENTINELS.isEmpty() ? RedisURI.Builder.redis(HOST, url.getPort())
            : RedisURI.builder().withSentinelMasterId("mymaster");
        SENTINELS.forEach(port -> uri.withSentinel(
            RedisURI.Builder.redis(HOST, port).withPassword(password.toCharArray()).build()));
        return uri.withPassword(password.toCharArray()).withDatabase(1).build();
    }

    static Library lettuce() {
        var client = io.lettuce.core.RedisClient.create(lettuceUri()).connect().sync();
        return (key, value, ttl) ->
            client.set(key, value, SetArgs.Builder.nx().px(ttl)) == null ? null
                : plain(value, (script, arguments) -> client.<Boolean>eval(
                    script, ScriptOutputType.BOOLEAN, new String[] {key}, arguments));
    }

    static LettuceConnectionFactory springFactory() {
        var factory = new LettuceConnectionFactory(
            LettuceConnectionFactory.createRedisConfiguration(lettuceUri()));
        factory.afterPropertiesSet();
        return factory;
    }

    static boolean done(Runnable call) {
        call.run();
        return true;
    }

    static Library spring() {
        var factory = springFactory();
        return (key, value, ttl) -> {
            var registry = new RedisLockRegistry(factory, "locks", ttl);
            var lock = registry.obtain(key);
            return !lock.tryLock() ? null
                : new Held(next -> done(() -> registry.renewLock(key, next)),
                           () -> done(lock::unlock));
        };
    }

    static Library shedLock(boolean safeUpdate) {
        var locks = new RedisLockProvider.Builder(springFactory()).safeUpdate(safeUpdate).build();
        return (key, value, ttl) -> {
            var wanted = new LockConfiguration(Instant.now(), key, ttl, Duration.ZERO);
            SimpleLock[] lock = {locks.lock(wanted).orElse(null)};
            return lock[0] == null ? null
                : new Held(
                    next -> (lock[0] = lock[0].extend(next, Duration.ZERO).orElse(null)) != null,
                    () -> done(lock[0]::unlock));
        };
    }

    static Library redisson() {
        var config = new Config().setPassword(password);
        config.useSingleServer().setAddress("redis://" + HOST + ":" + url.getPort());
        var client = Redisson.create(config);
        return (key, value, ttl) ->
            client.getLock(key).tryLock(0, ttl.toMillis(), TimeUnit.MILLISECONDS)
                ? new Held(null, null) : null;
    }

    static void main(String[] arguments) {
        Thread.currentThread().setUncaughtExceptionHandler((_, error) -> {
            error.printStackTrace();
            System.exit(1); // The libraries' threads would keep the process alive.
        });
        url = URI.create(arguments[1]);
        password = url.getUserInfo().substring(1);
        Library library = switch (arguments[0]) {
            case "Jedis" -> jedis();
            case "Lettuce" -> lettuce();
            case "Spring Integration" -> spring();
            case "ShedLock" -> shedLock(false);
            case "ShedLock safeUpdate" -> shedLock(true);
            case "Redisson" -> redisson();
            default -> throw new IllegalArgumentException(arguments[0]);
        };
        var locks = new HashMap<String, Held>();
        for (var input = new Scanner(System.in); input.hasNext();) {
            String verb = input.next(), key = input.next(), value = input.next();
            var ttl = Duration.ofMillis(input.nextLong());
            try {
                Held held = verb.equals("acquire") ? library.acquire(key, value, ttl)
                    : locks.get(key + " " + value);
                if (held != null) {
                    locks.put(key + " " + value, held);
                }
                IO.println(switch (verb) {
                    case "extend" -> held.extend().test(ttl);
                    case "release" -> held.release().getAsBoolean();
                    default -> held != null;
                });
            } catch (Exception error) {
                IO.println(("error " + error + " " + error.getCause()).replace('\n', ' '));
            }
        }
        System.exit(0);
    }
}
