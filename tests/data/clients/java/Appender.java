import io.lettuce.core.cluster.RedisClusterClient;

/** Appender NAME PORT KEYS: a cluster writer with Lettuce's default settings; see src/scaling/libraries.rs. */
public class Appender {
    public static void main(String[] args) throws InterruptedException {
        Library.disableLogging();
        var client = RedisClusterClient.create("redis://127.0.0.1:" + args[1]).connect().sync();
        int keys = Integer.parseInt(args[2]);
        for (long number = 0; ; number++) {
            try {
                System.out.println(client.append(args[0] + ":" + number % keys, number + ","));
            } catch (RuntimeException error) {
                System.out.println(Main.describe(error));
            }
            Thread.sleep(2);
        }
    }
}
