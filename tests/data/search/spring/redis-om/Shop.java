package example;

import com.redis.om.spring.annotations.AutoComplete;
import com.redis.om.spring.annotations.AutoCompletePayload;
import com.redis.om.spring.annotations.Document;
import com.redis.om.spring.annotations.DocumentScore;
import com.redis.om.spring.annotations.Indexed;
import com.redis.om.spring.annotations.SchemaFieldType;
import com.redis.om.spring.annotations.Searchable;
import com.redis.om.spring.indexing.DistanceMetric;
import com.redis.om.spring.indexing.VectorType;
import java.time.LocalDate;
import java.util.Set;
import org.springframework.data.annotation.Id;
import org.springframework.data.geo.Point;
import redis.clients.jedis.search.schemafields.VectorField.VectorAlgorithm;

/** An entity that is stored as JSON. */
@Document
public class Shop {
    @Id private String id;
    @Searchable(sortable = true) @AutoComplete private String name;
    @Searchable private String description;
    @Indexed @AutoCompletePayload("name") private String city;
    @Indexed(sortable = true) private Integer staff;
    @Indexed private Set<String> goods;
    @Indexed private Point location;
    @Indexed private LocalDate opened;
    @DocumentScore private double rating;

    @Indexed(schemaFieldType = SchemaFieldType.VECTOR, algorithm = VectorAlgorithm.HNSW, type = VectorType.FLOAT32,
            dimension = 2, distanceMetric = DistanceMetric.L2)
    private float[] embedding;

    public Shop() {}

    /** The number is the ID, and determines the staff, location, opening date, rating and embedding. */
    Shop(int number, String name, String city, Set<String> goods, String description) {
        this.id = String.valueOf(number);
        this.name = name;
        this.description = description;
        this.city = city;
        this.staff = 10 * number;
        this.goods = goods;
        this.location = new Point(number, 50);
        this.opened = LocalDate.of(2020 + number, 6, 15);
        this.rating = number / 4.0;
        this.embedding = new float[] {number, 1};
    }

    public String getId() { return id; }
    public String getName() { return name; }
    public String getDescription() { return description; }
    public String getCity() { return city; }
    public Integer getStaff() { return staff; }
    public Set<String> getGoods() { return goods; }
    public Point getLocation() { return location; }
    public LocalDate getOpened() { return opened; }
    public double getRating() { return rating; }
    public float[] getEmbedding() { return embedding; }

    // Autocompletion reads only properties that also have a setter.
    public void setName(String name) { this.name = name; }
    public void setCity(String city) { this.city = city; }
}
