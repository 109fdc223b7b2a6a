package example;

import static example.Checks.check;

import com.redis.om.spring.search.stream.EntityStream;
import com.redis.om.spring.search.stream.SearchStream;
import com.redis.om.spring.search.stream.SummarizeParams;
import com.redis.om.spring.tuple.Tuples;
import com.redis.om.spring.util.ObjectUtils;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.springframework.data.domain.Sort;

/** The repository, entity streams and text features of hashes. */
record Hashes(Members members, EntityStream entities) {
    void write() {
        all().getSearchOperations().updateSynonym("vessels", "boat", "ship");
        members.save(new Member(1, "John", "Red", "active", "Runs daily, and likes running uphill."));
        members.saveAll(List.of(
                new Member(2, "Jon", "Red", "retired", "Owns a boat"),
                new Member(3, "Catherine", "Blue", "active", "Steers a ship"),
                new Member(4, "Kathryn", "Blue", "retired",
                        "Grows beans peas leeks onions carrots melons plums pears apples cherries figs")));
    }

    void read() {
        repository();
        text();
        streams();
        members.deleteById("1");
        check("remaining hashes", 3L, members::count);
        members.deleteAll();
        check("no hashes", 0L, members::count);
    }

    private void repository() {
        check("count of hashes", 4L, members::count);
        check("hash by ID", "Jon", () -> members.findById("2").orElseThrow().getName());
        check("escaped tag", "3", () -> sortedIds(members.findByEmail("member.3@example.com")));
        check("And", "2", () -> sortedIds(members.findByTeamAndAgeGreaterThan("Red", 21)));
        check("two Not on hashes", "3", () -> sortedIds(members.findByBiographyNotAndStateNot("uphill", "retired")));
        check("NotIn", "2 4", () -> sortedIds(members.findByAgeNotIn(List.of(21, 23))));
        check("OrderBy", List.of(24, 23),
                () -> members.findByTeamOrderByAgeDesc("Blue").stream().map(Member::getAge).toList());
        check("in the Bloom filter", true, () -> members.existsByEmail("member.1@example.com"));
        check("not in the Bloom filter", false, () -> members.existsByEmail("stranger@example.com"));
    }

    private void text() {
        check("phonetic", "1 2", () -> sortedIds(members.findByName("Jon")));
        check("phonetic in any field", "3 4", () -> sortedIds(members.search("Katherine")));
        check("synonyms", "2 3", () -> sortedIds(members.search("ship")));
        check("synonym groups", Map.of("boat", List.of("vessels"), "ship", List.of("vessels")),
                () -> all().getSearchOperations().dumpSynonym());
        check("highlight", List.of("<b>Runs</b> daily, and likes <b>running</b> uphill."),
                () -> biographies(all().filter("running").highlight(Member$.BIOGRAPHY)));
        check("highlight with tags", List.of("[Owns] a boat"),
                () -> biographies(all().filter("owns").highlight(Member$.BIOGRAPHY, Tuples.of("[", "]"))));
        var summary = SummarizeParams.instance().fragments(1).size(4).separator("~");
        // The size is approximate: a fragment has one or two words on each side.
        check("summarize", "carrots melons plums~",
                () -> biographies(all().filter("melons").summarize(Member$.BIOGRAPHY, summary)).get(0)
                        .replaceAll("^onions | pears", ""));
    }

    private void streams() {
        check("KNN on hashes", List.of("Kathryn", "Catherine"),
                () -> all().filter(Member$.EMBEDDING.knn(2, ObjectUtils.floatArrayToByteArray(new float[] {1, 0})))
                        .sorted(Member$._EMBEDDING_SCORE)
                        .map(Member$.NAME)
                        .collect(Collectors.toList()));
        check("loadAll keeps the stored case", List.of("Blue", "Blue", "Red", "Red"),
                () -> all().loadAll().sorted(Sort.Order.asc("@team")).aggregate().getRows().stream()
                        .map(row -> row.getString("team"))
                        .toList());
    }

    private SearchStream<Member> all() {
        return entities.of(Member.class);
    }

    private static List<String> biographies(SearchStream<Member> stream) {
        return stream.collect(Collectors.mapping(Member::getBiography, Collectors.toList()));
    }

    private static String sortedIds(List<Member> found) {
        return found.stream().map(Member::getId).sorted().collect(Collectors.joining(" "));
    }
}
