package example;

import static example.Checks.check;

import com.redis.om.spring.annotations.ReducerFunction;
import com.redis.om.spring.autocomplete.Suggestion;
import com.redis.om.spring.repository.query.autocomplete.AutoCompleteOptions;
import com.redis.om.spring.search.stream.EntityStream;
import com.redis.om.spring.search.stream.Scorer;
import com.redis.om.spring.search.stream.SearchStream;
import com.redis.om.spring.tuple.Fields;
import com.redis.om.spring.tuple.Tuples;
import java.time.LocalDate;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import org.springframework.data.domain.Example;
import org.springframework.data.domain.PageRequest;
import org.springframework.data.domain.Sort;
import org.springframework.data.geo.Distance;
import org.springframework.data.geo.Metrics;
import org.springframework.data.geo.Point;
import org.springframework.data.util.Streamable;
import redis.clients.jedis.search.aggr.SortedField.SortOrder;

/** The repository, entity streams, aggregations and autocompletion of JSON documents. */
record Documents(Shops shops, EntityStream entities) {
    void write() {
        shops.save(new Shop(1, "Lemon Tree", "Lyon", Set.of("fruit", "tea"), "Fresh lemons, picked daily"));
        shops.saveAll(List.of(
                new Shop(2, "Lemonade Stand", "Lyon", Set.of("juice", "tea"), "Cold drinks for runners"),
                new Shop(3, "Corner Bakery", "Le Havre", Set.of("bread"), "Baking fresh bread"),
                new Shop(4, "Harbour Market", "Porto", Set.of("fish", "fruit"), "Stalls by the water")));
    }

    void read() {
        repository();
        streams();
        aggregations();
        autocompletion();
        changes();
    }

    private void repository() {
        check("count of documents", 4L, shops::count);
        check("document by ID", "Le Havre", () -> shops.findById("3").orElseThrow().getCity());
        check("one by text", "3", () -> shops.findOneByName("Corner Bakery").orElseThrow().getId());
        check("prefix", "1 2", () -> sortedIds(shops.findByNameStartingWith("lem")));
        check("range", "2 3", () -> sortedIds(shops.findByStaffBetween(20, 30)));
        check("Or", "1 3", () -> sortedIds(shops.findByCityOrStaff("Le Havre", 10)));
        check("two Not on documents", "2", () -> sortedIds(shops.findByDescriptionNotAndNameNot("fresh", "Market")));
        check("all tags", "1", () -> sortedIds(shops.findByGoodsContainingAll(Set.of("tea", "fruit"))));
        check("radius", "1 2",
                () -> sortedIds(shops.findByLocationNear(new Point(1, 50), new Distance(100, Metrics.KILOMETERS))));
        check("full text", "1 3", () -> sortedIds(shops.search("fresh")));
        check("@Query", "3 4", () -> sortedIds(shops.selling(Set.of("bread", "fish"))));
        check("tag values", Set.of("bread", "fish", "fruit", "juice", "tea"),
                () -> Streamable.of(shops.getAllGoods()).toSet());
        check("page", List.of(2L, "2"), () -> {
            var page = shops.findByCity("Lyon", PageRequest.of(1, 1, Sort.by("staff")));
            return List.of(page.getTotalElements(), sortedIds(page));
        });
        var probe = new Shop();
        probe.setCity("Porto");
        check("query by example", "4", () -> sortedIds(shops.findAll(Example.of(probe))));
    }

    private void streams() {
        finds("1 2 4", all().filter(Shop$.CITY.eq("Lyon").or(Shop$.CITY.eq("Porto"))));
        finds("3", all().filter(Shop$.CITY.notEq("Lyon")).filter(Shop$.CITY.notEq("Porto")));
        finds("4", all().filter(Shop$.GOODS.in("fruit")).filter(Shop$.STAFF.gt(10)));
        finds("3 4", all().filter(Shop$.OPENED.after(LocalDate.of(2023, 1, 1))));
        finds("3 4", all().filter(Shop$.LOCATION.outsideOf(new Point(1, 50), new Distance(100, Metrics.KILOMETERS))));
        finds("3", all().filter(Shop$.NAME.containing("aker")));
        finds("4", all().filter(Shop$.NAME.endsWith("ket")));
        check("count of a stream", 3L, () -> all().filter(Shop$.STAFF.ge(20)).count());
        check("sorted projection", List.of("Lemon Tree", "Harbour Market"),
                () -> all().sorted(Shop$.NAME, SortOrder.DESC).skip(1).limit(2).map(Shop$.NAME).collect(Collectors.toList()));
        check("score field", List.of(0.75, 0.25),
                () -> all().filter("fresh").scorer(Scorer.DOCSCORE).toListWithScores().stream()
                        .map(scored -> scored.getSecond())
                        .toList());
        check("KNN with a filter", List.of(Tuples.of("Lemonade Stand", 1.0), Tuples.of("Lemon Tree", 4.0)),
                () -> all().filter(Shop$.CITY.eq("Lyon"))
                        .filter(Shop$.EMBEDDING.knn(2, new float[] {3, 1}))
                        .sorted(Shop$._EMBEDDING_SCORE)
                        .map(Fields.of(Shop$.NAME, Shop$._EMBEDDING_SCORE))
                        .collect(Collectors.toList()));
        check("highlight in a document", List.of("Baking fresh <b>bread</b>"),
                () -> all().filter("bread").highlight(Shop$.DESCRIPTION).map(Shop$.DESCRIPTION).collect(Collectors.toList()));
    }

    private void aggregations() {
        check("@Aggregation", "Lyon", () -> shops.busiestCities().getRow(0).getString("city"));
        check("maximum", "4", () -> all().max(Shop$.STAFF).orElseThrow().getId());
        check("groups", List.of(Tuples.of("Lyon", 2L, 15.0), Tuples.of("Le Havre", 1L, 30.0)),
                () -> all().groupBy(Shop$.CITY)
                        .reduce(ReducerFunction.COUNT).as("shops")
                        .reduce(ReducerFunction.AVG, Shop$.STAFF).as("mean")
                        .sorted(Sort.Order.asc("@mean"))
                        .limit(2)
                        .toList(String.class, Long.class, Double.class));
        check("statistics", List.of(Tuples.of(10.0, 20.0, 2L)),
                () -> all().filter(Shop$.STAFF.le(30)).groupBy()
                        .reduce(ReducerFunction.STDDEV, Shop$.STAFF).as("deviation")
                        .reduce(ReducerFunction.QUANTILE, Shop$.STAFF, "0.5").as("median")
                        .reduce(ReducerFunction.COUNT_DISTINCT, Shop$.CITY).as("cities")
                        .toList(Double.class, Double.class, Long.class));
        check("random sample", List.of("40"),
                () -> all().filter(Shop$.CITY.eq("Porto")).groupBy()
                        .reduce(ReducerFunction.RANDOM_SAMPLE, Shop$.STAFF, "2").as("sample")
                        .aggregate().getRow(0).get("sample"));
        check("calendar functions", "2022-06",
                () -> all().load(Shop$.OPENED)
                        .apply("timefmt(@opened, '%Y-%m')", "month")
                        .filter("year(@opened) == 2022")
                        .aggregate().getRow(0).getString("month"));
        check("cursor", "1 2 3",
                () -> sortedIds(all().loadAll().sorted(Sort.Order.asc("@staff"))
                        .<Shop>toList(PageRequest.ofSize(3), Shop.class)));
    }

    private void autocompletion() {
        check("suggestions", List.of("Lemon Tree", "Lemonade Stand"), () -> values(shops.autoCompleteName("lem")));
        check("no suggestion", List.of(), () -> shops.autoCompleteName("xyz"));
        check("fuzzy suggestion", List.of("Corner Bakery"),
                () -> values(shops.autoCompleteName("korn", AutoCompleteOptions.get().fuzzy())));
        check("payload and score", List.of(Map.of("city", "Porto"), 302L), () -> {
            var best = shops.autoCompleteName("harb", AutoCompleteOptions.get().withPayload().withScore()).get(0);
            return List.of(best.getPayload(), Math.round(1000 * best.getScore()));
        });
    }

    private void changes() {
        shops.updateField(shops.findById("3").orElseThrow(), Shop$.CITY, "Porto");
        all().filter(Shop$.CITY.eq("Lyon")).forEach(Shop$.STAFF.incrBy(100L));
        finds("1 2", all().filter(Shop$.STAFF.gt(100)));
        shops.deleteById("1");
        check("deleted suggestion", List.of("Lemonade Stand"), () -> values(shops.autoCompleteName("lem")));
        check("deletion by query", 2L, () -> shops.deleteByCity("Porto"));
        check("remaining documents", 1L, shops::count);
        shops.deleteAll();
        check("no documents", 0L, shops::count);
    }

    private SearchStream<Shop> all() {
        return entities.of(Shop.class);
    }

    private static void finds(String ids, SearchStream<Shop> stream) {
        check(stream.backingQuery(), ids, () -> sortedIds(stream.collect(Collectors.toList())));
    }

    private static String sortedIds(Iterable<Shop> found) {
        return Streamable.of(found).stream().map(Shop::getId).sorted().collect(Collectors.joining(" "));
    }

    private static List<String> values(List<Suggestion> suggestions) {
        return suggestions.stream().map(Suggestion::getValue).toList();
    }
}
