package example;

import com.redis.om.spring.repository.RedisEnhancedRepository;
import java.util.List;

/** Redis OM derives the queries from the names of these methods. */
public interface Members extends RedisEnhancedRepository<Member, String> {
    List<Member> findByName(String name);
    List<Member> findByEmail(String email);
    List<Member> findByTeamAndAgeGreaterThan(String team, int age);
    List<Member> findByBiographyNotAndStateNot(String biography, String state);
    List<Member> findByAgeNotIn(List<Integer> ages);
    List<Member> findByTeamOrderByAgeDesc(String team);
    List<Member> search(String text);
    boolean existsByEmail(String email);
}
