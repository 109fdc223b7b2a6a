import io.lettuce.core.*;
import io.lettuce.core.cluster.*;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.pubsub.*;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

class LettuceLibrary extends Library {
    private static final String CHANNEL = TAG + "lettuce";

    private final RedisClusterCommands<String, String> commands;
    private final Set<String> messages = ConcurrentHashMap.newKeySet();

    LettuceLibrary(Deployment deployment) {
        StatefulRedisPubSubConnection<String, String> subscriber;
        if (deployment.mode() == Deployment.Mode.CLUSTER) {
            var client = RedisClusterClient.create(deployment.urls().stream().map(RedisURI::create).toList());
            if (TUNED) {
                client.setOptions(clusterOptions());
            }
            commands = client.connect().sync();
            subscriber = client.connectPubSub();
        } else {
            var client = RedisClient.create(deployment.mode() == Deployment.Mode.GROUP
                ? "redis-sentinel://" + String.join(",", deployment.addresses()) + "#" + Deployment.GROUP_NAME
                : deployment.urls().get(0));
            commands = client.connect().sync();
            subscriber = client.connectPubSub();
        }
        subscriber.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String channel, String message) {
                messages.add(message);
            }
        });
        subscriber.sync().subscribe(CHANNEL);
    }

    static ClusterClientOptions clusterOptions() {
        var refresh = ClusterTopologyRefreshOptions.builder()
            .adaptiveRefreshTriggersTimeout(Duration.ofSeconds(1))
            .enablePeriodicRefresh(Duration.ofSeconds(10));
        return ClusterClientOptions.builder()
            .topologyRefreshOptions(refresh.build())
            .timeoutOptions(TimeoutOptions.enabled(Duration.ofSeconds(5)))
            .build();
    }

    @Override
    void add(String key, String member) {
        commands.sadd(key, member);
    }

    @Override
    void check(String id) throws Exception {
        // In a cluster, Lettuce splits these commands by slot and scans every primary.
        String first = id + ":a", second = id + ":b";
        commands.mset(Map.of(first, "1", second, "2"));
        expect(List.of(KeyValue.just(first, "1"), KeyValue.just(second, "2")), commands.mget(first, second));
        var scan = ScanIterator.scan(commands, ScanArgs.Builder.matches(id + ":*").limit(1000));
        expect(Set.of(first, second), Set.copyOf(scan.stream().toList()));

        String key = TAG + id;
        expect(1L, commands.eval("return redis.call('ZADD', KEYS[1], 1.5, 'a')", ScriptOutputType.INTEGER, key));
        expect(ScoredValue.just(1.5, "a"), commands.bzpopmin(1, key).getValue());
        commands.hset(key, "field", "value");
        expect(List.of(1L, -2L), commands.hexpire(key, 600, "field", "missing"));

        await(() -> {
            commands.publish(CHANNEL, id);
            return messages.contains(id);
        });
    }
}
