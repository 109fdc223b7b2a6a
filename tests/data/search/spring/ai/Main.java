package example;

import static example.Checks.check;

import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import org.springframework.ai.document.Document;
import org.springframework.ai.embedding.Embedding;
import org.springframework.ai.embedding.EmbeddingModel;
import org.springframework.ai.embedding.EmbeddingRequest;
import org.springframework.ai.embedding.EmbeddingResponse;
import org.springframework.ai.vectorstore.SearchRequest;
import org.springframework.ai.vectorstore.filter.FilterExpressionBuilder;
import org.springframework.ai.vectorstore.redis.RedisVectorStore;
import org.springframework.ai.vectorstore.redis.RedisVectorStore.Algorithm;
import org.springframework.ai.vectorstore.redis.RedisVectorStore.MetadataField;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPooled;

/** The Redis vector store of Spring AI, with each vector algorithm. */
record Main(RedisVectorStore store, Algorithm algorithm) {
    public static void main(String[] args) {
        Checks.run(primary -> withStores(primary, Main::write), primary -> withStores(primary, Main::read));
    }

    // The store accepts no Sentinel client, so each half has its own connection.
    static void withStores(HostAndPort primary, Consumer<Main> half) {
        try (var client = new JedisPooled(primary)) {
            for (var algorithm : Algorithm.values()) {
                var store = RedisVectorStore.builder(client, new WordCounts())
                        .indexName("spring-ai-" + algorithm)
                        .prefix("spring-ai-" + algorithm + ":")
                        .vectorAlgorithm(algorithm)
                        .metadataFields(
                                MetadataField.tag("country"), MetadataField.numeric("year"), MetadataField.text("title"))
                        .initializeSchema(true)
                        .build();
                store.afterPropertiesSet();
                half.accept(new Main(store, algorithm));
            }
        }
    }

    void write() {
        // In the order of their distance from "river".
        store.add(List.of(
                new Document("a", "A wide river", Map.of("country", "FR", "year", 2019, "title", "Running water")),
                new Document("b", "A boat on the river", Map.of("country", "PT", "year", 2020, "title", "At dawn")),
                new Document("c", "We fish from a river boat", Map.of("country", "SE", "year", 2021)),
                new Document("d", "Fresh bread", Map.of("country", "FR", "year", 2022))));
    }

    void read() {
        finds("a b", nearRiver().topK(2));
        finds("a b", nearRiver().similarityThreshold(0.8));
        // The score is (1 + cosine) / 2.
        check("scores", List.of(1000L, 854L, 789L, 500L),
                () -> store.similaritySearch("river").stream().map(found -> Math.round(1000 * found.getScore())).toList());
        check("text and metadata", List.of("Fresh bread", "FR", "2022"), () -> {
            var found = store.similaritySearch("bread").get(0);
            return List.of(found.getText(), found.getMetadata().get("country"), found.getMetadata().get("year"));
        });

        finds("a d", nearRiver().filterExpression("country == 'FR'"));
        finds("b d", nearRiver().filterExpression("country in ['FR', 'PT'] && year >= 2020"));
        finds("c", nearRiver().filterExpression("country nin ['FR', 'PT']"));
        finds("b", nearRiver().filterExpression("country != 'FR' && country != 'SE'"));
        finds("a c", nearRiver().filterExpression("year < 2020 || country == 'SE'"));
        finds("a b c", nearRiver().filterExpression("NOT(country == 'FR' && year == 2022)"));
        finds("a", nearRiver().filterExpression("title == 'water'"));
        var filter = new FilterExpressionBuilder();
        var either = filter.group(filter.or(filter.eq("country", "SE"), filter.eq("country", "FR")));
        finds("c d", nearRiver().filterExpression(filter.and(either, filter.gt("year", 2019)).build()));

        store.add(List.of(new Document("a", "A fish with river bread on a boat", Map.of("country", "FR"))));
        finds("b c a d", nearRiver());
        store.delete(List.of("b"));
        finds("c a d", nearRiver());
        store.delete("country == 'FR'");
        finds("c", nearRiver());
    }

    static SearchRequest.Builder nearRiver() {
        return SearchRequest.builder().query("river");
    }

    void finds(String ids, SearchRequest.Builder builder) {
        var request = builder.build();
        check(algorithm + " " + request, List.of(ids.split(" ")),
                () -> store.similaritySearch(request).stream().map(Document::getId).toList());
    }

    /** Counts a few words, so that the distances are known and no model is needed. */
    static final class WordCounts implements EmbeddingModel {
        private static final List<String> WORDS = List.of("river", "boat", "fish", "bread");

        @Override
        public float[] embed(String text) {
            var vector = new float[WORDS.size()];
            for (int axis = 0; axis < vector.length; axis++) {
                vector[axis] = Collections.frequency(List.of(text.split("\\s+")), WORDS.get(axis));
            }
            return vector;
        }

        @Override
        public float[] embed(Document document) {
            return embed(document.getText());
        }

        @Override
        public EmbeddingResponse call(EmbeddingRequest request) {
            var texts = request.getInstructions();
            return new EmbeddingResponse(IntStream.range(0, texts.size())
                    .mapToObj(index -> new Embedding(embed(texts.get(index)), index))
                    .toList());
        }
    }
}
