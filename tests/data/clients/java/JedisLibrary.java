import java.util.List;
import java.util.Map;
import java.util.Set;
import org.json.JSONObject;
import redis.clients.jedis.*;
import redis.clients.jedis.json.Path2;
import redis.clients.jedis.params.XReadGroupParams;

class JedisLibrary extends Library {
    private final UnifiedJedis client;

    JedisLibrary(Deployment deployment) {
        var nodes = Set.copyOf(deployment.addresses().stream().map(HostAndPort::from).toList());
        client = switch (deployment.mode()) {
            case STANDALONE -> RedisClient.create(nodes.iterator().next());
            case GROUP -> RedisSentinelClient.builder().masterName(Deployment.GROUP_NAME).sentinels(nodes).build();
            case CLUSTER -> RedisClusterClient.create(nodes);
        };
    }

    @Override
    void add(String key, String member) {
        client.sadd(key, member);
    }

    @Override
    void check(String id) {
        try (var pipeline = client.pipelined()) {
            pipeline.set(id, "41");
            var sum = pipeline.incr(id);
            pipeline.sync();
            expect(42L, sum.get());
        }
        String script = client.scriptLoad("return redis.call('GET', KEYS[1])", id);
        expect("42", client.evalsha(script, List.of(id), List.of()));
        checkStream(TAG + id + ":stream");
        checkJson(TAG + id + ":json");
        checkProbabilisticTypes(TAG + id);
    }

    private void checkStream(String key) {
        client.xgroupCreate(key, "group", new StreamEntryID(), true);
        var entry = client.xadd(key, StreamEntryID.NEW_ENTRY, Map.of("field", "value"));
        var unread = Map.of(key, StreamEntryID.XREADGROUP_UNDELIVERED_ENTRY);
        var read = client.xreadGroupAsMap("group", "consumer", new XReadGroupParams(), unread);
        expect(entry, read.get(key).get(0).getID());
        expect(1L, client.xinfoStreamFull(key).getGroups().get(0).getPelCount());
        expect(1L, client.xack(key, "group", entry));
    }

    private void checkJson(String key) {
        expect("OK", client.jsonSet(key, new JSONObject(Map.of("count", 1, "tags", List.of("a")))));
        client.jsonNumIncrBy(key, Path2.of("$.count"), 1.5);
        expect("[2.5]", client.jsonGet(key, Path2.of("$.count")).toString());
        expect(List.of(2L), client.jsonArrAppendWithEscape(key, Path2.of("$.tags"), "b"));
        expect(List.of(List.class), client.jsonType(key, Path2.of("$.tags")));
        expect(List.of("b"), client.jsonArrPop(key, Path2.of("$.tags")));
        expect(1L, client.jsonDel(key, Path2.of("$.count")));
        expect(Map.of("tags", List.of("a")), client.jsonGet(key));
    }

    private void checkProbabilisticTypes(String prefix) {
        String bloom = prefix + ":bloom";
        client.bfReserve(bloom, 0.001, 100);
        expect(List.of(true, false), client.bfMAdd(bloom, "a", "a"));
        expect(100L, client.bfInfo(bloom).get("Capacity"));

        String cuckoo = prefix + ":cuckoo";
        expect(true, client.cfAdd(cuckoo, "a"));
        expect(true, client.cfDel(cuckoo, "a"));
        expect(false, client.cfExists(cuckoo, "a"));

        String sketch = prefix + ":sketch";
        client.cmsInitByDim(sketch, 100, 4);
        expect(3L, client.cmsIncrBy(sketch, "a", 3));
        expect(3L, client.cmsInfo(sketch).get("count"));

        String top = prefix + ":top";
        client.topkReserve(top, 1);
        client.topkAdd(top, "a", "a");
        expect(Map.of("a", 2L), client.topkListWithCount(top));

        String digest = prefix + ":digest";
        client.tdigestCreate(digest);
        client.tdigestAdd(digest, 1, 2, 3);
        expect(List.of(1.0, 3.0), client.tdigestQuantile(digest, 0, 1));
    }
}
