import io.lettuce.core.cluster.RedisClusterClient;

/** Writer.java NAME PORT KEYS: a cluster writer with default settings; see src/scaling/libraries.rs. */
public class Writer {
    public static void main(String[] args) throws InterruptedException {
        // Lettuce logs every attempt to reconnect to a spare that has stopped.
        java.util.logging.LogManager.getLogManager().reset();
        var client = RedisClusterClient.create("redis://127.0.0.1:" + args[1]).connect().sync();
        int keys = Integer.parseInt(args[2]);
        for (long number = 0; ; number++) {
            try {
                System.out.println(client.append(args[0] + ":" + number % keys, number + ","));
            } catch (RuntimeException error) {
                System.out.println(error.toString().replace('\n', ' '));
            }
            Thread.sleep(2);
        }
    }
}
