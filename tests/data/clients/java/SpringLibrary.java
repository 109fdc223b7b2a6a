import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.connection.*;
import org.springframework.data.redis.connection.lettuce.*;
import org.springframework.data.redis.core.*;
import org.springframework.data.redis.core.script.RedisScript;
import org.springframework.data.redis.support.atomic.RedisAtomicLong;

/** Spring Data Redis with its default driver, Lettuce. */
class SpringLibrary extends Library {
    private final LettuceConnectionFactory factory;
    private final StringRedisTemplate template;

    SpringLibrary(Deployment deployment) {
        RedisConfiguration servers = switch (deployment.mode()) {
            case STANDALONE -> new RedisStandaloneConfiguration(Deployment.HOST, deployment.ports().get(0));
            case GROUP -> new RedisSentinelConfiguration(Deployment.GROUP_NAME, Set.copyOf(deployment.addresses()));
            case CLUSTER -> new RedisClusterConfiguration(deployment.addresses());
        };
        var settings = LettuceClientConfiguration.builder();
        if (TUNED && deployment.mode() == Deployment.Mode.CLUSTER) {
            settings.clientOptions(LettuceLibrary.clusterOptions());
        }
        factory = new LettuceConnectionFactory(servers, settings.build());
        factory.afterPropertiesSet();
        template = new StringRedisTemplate(factory);
    }

    @Override
    void add(String key, String member) {
        template.opsForSet().add(key, member);
    }

    @Override
    void check(String id) throws Exception {
        String key = TAG + id;
        expect(true, template.opsForValue().setIfAbsent(key, "1", Duration.ofMinutes(10)));
        // The script is new, so EVALSHA fails and Spring falls back to EVAL.
        var script = RedisScript.of("return redis.call('INCR', KEYS[1]) -- " + id, Long.class);
        expect(2L, template.execute(script, List.of(key)));

        var cache = RedisCacheManager.create(factory).getCache(id);
        cache.put("key", "value");
        await(() -> "value".equals(cache.get("key", String.class)));
        cache.evict("key");
        await(() -> cache.get("key") == null);

        try (var connection = factory.getConnection()) {
            // Spring Boot's health indicator uses CLUSTER INFO or INFO.
            if (connection instanceof RedisClusterConnection cluster) {
                expect(16384L, cluster.clusterGetClusterInfo().getSlotsOk());
            } else {
                expect("master", connection.serverCommands().info().getProperty("role"));
                // This uses WATCH and MULTI, which Spring does not offer in a cluster.
                expect(true, new RedisAtomicLong(key, factory).compareAndSet(2, 3));
            }
        }
    }
}
