package example;

import com.redis.om.spring.annotations.Bloom;
import com.redis.om.spring.annotations.Indexed;
import com.redis.om.spring.annotations.SchemaFieldType;
import com.redis.om.spring.annotations.Searchable;
import com.redis.om.spring.indexing.DistanceMetric;
import com.redis.om.spring.indexing.VectorType;
import com.redis.om.spring.util.ObjectUtils;
import org.springframework.data.annotation.Id;
import org.springframework.data.redis.core.RedisHash;
import redis.clients.jedis.search.schemafields.VectorField.VectorAlgorithm;

/** An entity that is stored as a hash. */
@RedisHash
public class Member {
    @Id private String id;
    @Searchable(phonetic = "dm:en") private String name;
    @Indexed @Bloom(name = "om-emails", capacity = 1000, errorRate = 0.001) private String email;
    @Indexed(sortable = true) private String team;
    @Searchable private String state;
    @Indexed(sortable = true) private Integer age;
    @Searchable private String biography;

    @Indexed(schemaFieldType = SchemaFieldType.VECTOR, algorithm = VectorAlgorithm.FLAT, type = VectorType.FLOAT32,
            dimension = 2, distanceMetric = DistanceMetric.COSINE)
    private byte[] embedding;

    public Member() {}

    /** The number is the ID, and determines the email address, age and embedding. */
    Member(int number, String name, String team, String state, String biography) {
        this.id = String.valueOf(number);
        this.name = name;
        this.email = "member." + number + "@example.com";
        this.team = team;
        this.state = state;
        this.age = 20 + number;
        this.biography = biography;
        this.embedding = ObjectUtils.floatArrayToByteArray(new float[] {number, 1});
    }

    public String getId() { return id; }
    public String getName() { return name; }
    public String getEmail() { return email; }
    public String getTeam() { return team; }
    public String getState() { return state; }
    public Integer getAge() { return age; }
    public String getBiography() { return biography; }
    public byte[] getEmbedding() { return embedding; }

    // The Bloom filter reads only properties that also have a setter.
    public void setEmail(String email) { this.email = email; }
}
