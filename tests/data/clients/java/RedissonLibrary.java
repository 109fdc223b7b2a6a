import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import org.redisson.Redisson;
import org.redisson.RedissonBaseLock;
import org.redisson.RedissonLock;
import org.redisson.api.*;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.*;

class RedissonLibrary extends Library {
    private final RedissonClient client;
    private final RTopic topic;
    private final Set<String> messages = ConcurrentHashMap.newKeySet();

    RedissonLibrary(Deployment deployment) {
        var config = new Config();
        var urls = deployment.urls().toArray(String[]::new);
        BaseConfig<?> servers = switch (deployment.mode()) {
            case STANDALONE -> config.useSingleServer().setAddress(urls[0]);
            case GROUP -> config.useSentinelServers().setMasterName(Deployment.GROUP_NAME).addSentinelAddress(urls);
            case CLUSTER -> config.useClusterServers().addNodeAddress(urls);
        };
        if (TUNED) {
            servers.setTimeout(1000).setRetryDelay(new ConstantDelay(Duration.ofMillis(250))).setRetryAttempts(20);
            if (servers instanceof ClusterServersConfig cluster) {
                cluster.setScanInterval(1000);
            }
        }
        client = Redisson.create(config);
        topic = client.getTopic(TAG + "redisson");
        topic.addListener(String.class, (channel, message) -> messages.add(message));
    }

    @Override
    void add(String key, String member) {
        client.getSet(key, StringCodec.INSTANCE).add(member);
    }

    @Override
    void check(String id) throws Exception {
        String prefix = TAG + id;
        checkLock(client.getLock(prefix + ":lock"), () -> true);
        // With any server, Redisson drops the unlock message of a read-write lock if it arrives before the reply to the
        // waiter's last attempt has been processed.
        RLock writeLock = client.getReadWriteLock(prefix + ":rw").writeLock();
        checkLock(writeLock, () -> hasListener(writeLock));

        // The first map expires entries with scripts, and the second with HPEXPIRE.
        RMapCache<String, Integer> scripted = client.getMapCache(prefix + ":scripted");
        RMapCacheNative<String, Integer> builtIn = client.getMapCacheNative(prefix + ":native");
        scripted.put("short", 1, 20, MILLISECONDS);
        scripted.put("long", 2, 600, SECONDS);
        builtIn.put("short", 1, Duration.ofMillis(20));
        builtIn.put("long", 2, Duration.ofSeconds(600));
        for (var map : List.of(scripted, builtIn)) {
            await(() -> map.readAllMap().equals(Map.of("long", 2)));
        }

        RBlockingQueue<String> queue = client.getBlockingQueue(prefix + ":queue");
        var taken = queue.pollAsync(10, SECONDS);
        queue.add("job");
        expect("job", taken.get());

        await(() -> {
            topic.publish(id);
            return messages.contains(id);
        });
    }

    private static Object field(Class<?> type, Object owner, String name) throws Exception {
        var field = type.getDeclaredField(name);
        field.setAccessible(true);
        return field.get(owner);
    }

    /** Whether an asynchronous waiter listens for the unlock message. No public method shows that. */
    private static boolean hasListener(RLock lock) throws Exception {
        Object pubSub = field(RedissonLock.class, lock, "pubSub");
        var entries = (Map<?, ?>) field(pubSub.getClass().getSuperclass(), pubSub, "entries");
        Object entry = entries.get(field(RedissonBaseLock.class, lock, "entryName"));
        return entry != null && !((Collection<?>) field(entry.getClass(), entry, "listeners")).isEmpty();
    }

    private static void checkLock(RLock lock, Callable<Boolean> mayUnlock) throws Exception {
        long otherThread = -1;
        expect(true, lock.tryLock());
        expect(false, lock.tryLockAsync(otherThread).get());
        var waiter = lock.tryLockAsync(10, 60, SECONDS, otherThread);
        await(mayUnlock);
        lock.unlock();
        expect(true, waiter.get());
        lock.unlockAsync(otherThread).get();
    }
}
