import java.util.*;
import redis.clients.jedis.*;
import redis.clients.jedis.search.*;
import redis.clients.jedis.search.aggr.*;
import redis.clients.jedis.search.hybrid.*;
import redis.clients.jedis.search.schemafields.*;

/** The search API of Jedis. The argument is the protocol version. See ../run for the environment. */
record Search(UnifiedJedis client, String index, String alias) {
    public static void main(String[] args) throws Exception {
        var nodes = Set.copyOf(Arrays.stream(System.getenv("ADDRESSES").split(",")).map(HostAndPort::from).toList());
        var config = DefaultJedisClientConfig.builder().protocol(RedisProtocol.valueOf("RESP" + args[0])).build();
        try (UnifiedJedis client = switch (System.getenv("MODE")) {
            case "cluster" -> RedisClusterClient.builder().nodes(nodes).clientConfig(config).build();
            case "group" ->
                RedisSentinelClient.builder().masterName("mymaster").sentinels(nodes).clientConfig(config).build();
            default -> RedisClient.builder().hostAndPort(nodes.iterator().next()).clientConfig(config).build();
        }) {
            var search = new Search(client, "jedis" + args[0], "jedis-alias" + args[0]);
            search.write();
            System.out.println("written");
            System.in.read();
            search.read();
        }
    }

    void write() {
        Map<String, Object> vector = Map.of("TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2");
        client.ftCreate(index, new FTCreateParams().prefix(index + ":"), TextField.of("title"),
                NumericField.of("price"), new VectorField("vector", VectorField.VectorAlgorithm.HNSW, vector));
        var titles = List.of("running shoes", "walking shoes", "wool hat", "rain coat");
        for (int n = 0; n < 4; n++) {
            String key = index + ":" + n;
            client.hset(key, Map.of("title", titles.get(n), "price", "" + n, "color", n % 2 == 0 ? "red" : "blue"));
            client.hset(key.getBytes(), "vector".getBytes(), point(n));
        }
        client.ftAlter(index, TagField.of("color"));
        client.ftAliasAdd(alias, index);
    }

    void read() {
        expect(List.of("walking shoes"), titles(client.ftSearch(alias, "shoe @color:{blue}").getDocuments()));
        expect(4L, client.ftInfo(index).get("num_docs"));
        var nearest = new Query("*=>[KNN 2 @vector $v AS d]").addParam("v", point(3)).setSortBy("d", true);
        expect(List.of("rain coat", "wool hat"), titles(client.ftSearch(index, nearest).getDocuments()));

        var sums = new AggregationBuilder().groupBy("@color", Reducers.sum("@price").as("sum")).sortByAsc("@sum");
        var page = client.ftAggregate(index, sums.cursor(1));
        expect(List.of(Map.of("color", "red", "sum", "2")), page.getResults());
        page = client.ftCursorRead(index, page.getCursorId(), 1);
        expect(List.of(Map.of("color", "blue", "sum", "4")), page.getResults());

        var hybrid = FTHybridParams.builder()
                .search(FTHybridSearchParams.builder().query("hat").build())
                .vectorSearch(FTHybridVectorParams.builder().field("@vector").vector("v")
                        .method(FTHybridVectorParams.Knn.of(2)).build())
                .combine(Combiners.rrf().window(10))
                .postProcessing(FTHybridPostProcessingParams.builder().load("@title").build())
                .param("v", point(3));
        expect(List.of("wool hat", "rain coat"), titles(client.ftHybrid(index, hybrid.build()).getDocuments()));

        expect(true, client.ftExplain(index, new Query("wool hat")).contains("INTERSECT"));
        expect(Set.of("blue", "red"), client.ftTagVals(index, "color"));
        client.ftAliasUpdate(alias, index);
        client.ftAliasDel(alias);
        client.ftDropIndexDD(index);
        for (int n = 0; n < 4; n++) {
            expect(false, client.exists(index + ":" + n));
        }
    }

    static byte[] point(float x) {
        return RediSearchUtil.toByteArray(new float[] {x, 0});
    }

    static List<String> titles(List<Document> documents) {
        return documents.stream().map(document -> document.getString("title")).toList();
    }

    static void expect(Object expected, Object actual) {
        if (!expected.equals(actual)) {
            throw new AssertionError("got " + actual + ", expected " + expected);
        }
    }
}
