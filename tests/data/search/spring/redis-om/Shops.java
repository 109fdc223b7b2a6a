package example;

import com.redis.om.spring.annotations.Aggregation;
import com.redis.om.spring.annotations.GroupBy;
import com.redis.om.spring.annotations.Query;
import com.redis.om.spring.annotations.Reducer;
import com.redis.om.spring.annotations.ReducerFunction;
import com.redis.om.spring.annotations.SortBy;
import com.redis.om.spring.autocomplete.Suggestion;
import com.redis.om.spring.repository.RedisDocumentRepository;
import com.redis.om.spring.repository.query.autocomplete.AutoCompleteOptions;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.springframework.data.domain.Page;
import org.springframework.data.domain.Pageable;
import org.springframework.data.domain.Sort;
import org.springframework.data.geo.Distance;
import org.springframework.data.geo.Point;
import org.springframework.data.repository.query.Param;
import redis.clients.jedis.search.aggr.AggregationResult;

/** Redis OM derives the queries from the names and annotations of these methods. */
public interface Shops extends RedisDocumentRepository<Shop, String> {
    Optional<Shop> findOneByName(String name);
    List<Shop> findByNameStartingWith(String prefix);
    List<Shop> findByStaffBetween(int least, int most);
    List<Shop> findByCityOrStaff(String city, int staff);
    List<Shop> findByDescriptionNotAndNameNot(String description, String name);
    List<Shop> findByGoodsContainingAll(Set<String> goods);
    List<Shop> findByLocationNear(Point centre, Distance radius);
    Page<Shop> findByCity(String city, Pageable page);
    List<Shop> search(String text);
    Iterable<String> getAllGoods();
    Long deleteByCity(String city);
    List<Suggestion> autoCompleteName(String prefix);
    List<Suggestion> autoCompleteName(String prefix, AutoCompleteOptions options);

    @Query("@goods:{$goods}")
    List<Shop> selling(@Param("goods") Set<String> goods);

    @Aggregation(
            groupBy = @GroupBy(properties = "@city", reduce = @Reducer(func = ReducerFunction.COUNT, alias = "shops")),
            sortBy = @SortBy(field = "@shops", direction = Sort.Direction.DESC))
    AggregationResult busiestCities();
}
