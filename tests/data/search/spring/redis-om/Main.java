package example;

import com.redis.om.spring.annotations.EnableRedisDocumentRepositories;
import com.redis.om.spring.annotations.EnableRedisEnhancedRepositories;
import com.redis.om.spring.search.stream.EntityStream;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.ComponentScan;
import org.springframework.context.annotation.FilterType;
import redis.clients.jedis.HostAndPort;

/** An application that uses Redis OM Spring. It restarts between the halves, and finds its indexes in place. */
@SpringBootApplication
@EnableRedisDocumentRepositories(basePackages = "example")
@EnableRedisEnhancedRepositories(basePackages = "example",
        excludeFilters = @ComponentScan.Filter(type = FilterType.ASSIGNABLE_TYPE, classes = Shops.class))
public class Main {
    public static void main(String[] args) {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        Checks.run(Main::write, Main::read);
    }

    private static ConfigurableApplicationContext start(HostAndPort primary) {
        return SpringApplication.run(Main.class, "--spring.main.banner-mode=off",
                "--spring.data.redis.host=" + primary.getHost(), "--spring.data.redis.port=" + primary.getPort());
    }

    private static void write(HostAndPort primary) {
        try (var context = start(primary)) {
            new Documents(context.getBean(Shops.class), context.getBean(EntityStream.class)).write();
            new Hashes(context.getBean(Members.class), context.getBean(EntityStream.class)).write();
        }
    }

    private static void read(HostAndPort primary) {
        try (var context = start(primary)) {
            new Documents(context.getBean(Shops.class), context.getBean(EntityStream.class)).read();
            new Hashes(context.getBean(Members.class), context.getBean(EntityStream.class)).read();
        }
    }
}
