import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;

/** Counter PORT: Lettuce with its default settings; see suites/endpoint/restarts.rs for the output. */
public final class Counter {
    private Counter() {
    }

    public static void main(String[] args) throws InterruptedException {
        Library.disableLogging();
        var commands = RedisClient.create("redis://127.0.0.1:" + args[0]).connect().sync();
        while (true) {
            try {
                System.out.println("lettuce " + commands.incr("lettuce"));
            } catch (RedisException error) {
                System.out.println("lettuce ! " + error);
            }
            Thread.sleep(5);
        }
    }
}
