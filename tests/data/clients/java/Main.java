import java.util.Arrays;
import java.util.Map;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;

/** Main LIBRARY,... MODE PORT...: runs several libraries in one JVM; see src/clients/programs.rs. */
public class Main {
    private static final Map<String, Library> CONNECTED = new ConcurrentHashMap<>();

    public static void main(String[] args) {
        var mode = Deployment.Mode.valueOf(args[1].toUpperCase(java.util.Locale.ROOT));
        var ports = Arrays.stream(args).skip(2).map(Integer::valueOf).toList();
        var deployment = new Deployment(mode, ports);
        Library.disableLogging();
        for (String name : args[0].split(",")) {
            new Thread(() -> write(name, deployment)).start();
        }
        for (var requests = new Scanner(System.in); requests.hasNextLine(); ) {
            String name = requests.nextLine();
            new Thread(() -> check(name)).start();
        }
        System.exit(0);
    }

    private static Library connect(String name, Deployment deployment) {
        return switch (name) {
            case "jedis" -> new JedisLibrary(deployment);
            case "lettuce" -> new LettuceLibrary(deployment);
            case "redisson" -> new RedissonLibrary(deployment);
            case "spring" -> new SpringLibrary(deployment);
            default -> throw new IllegalArgumentException("unknown library " + name);
        };
    }

    private static void write(String name, Deployment deployment) {
        for (long number = 0; ; ) {
            try {
                Thread.sleep(10);
                if (!CONNECTED.containsKey(name)) {
                    CONNECTED.put(name, connect(name, deployment));
                }
                CONNECTED.get(name).add(Library.TAG + name, Long.toString(number));
                System.out.println(name + " " + number++);
            } catch (Exception error) {
                System.out.println(name + " ! " + describe(error));
            }
        }
    }

    private static void check(String name) {
        try {
            CONNECTED.get(name).check(UUID.randomUUID().toString());
            System.out.println(name + " passed");
        } catch (Exception | AssertionError error) {
            System.out.println(name + " failed " + describe(error));
        }
    }

    static String describe(Throwable error) {
        var frames = Arrays.stream(error.getStackTrace()).filter(it -> it.getClassName().endsWith("Library"));
        return (error + ", cause: " + error.getCause() + ", at " + frames.toList()).replaceAll("\\R", " ");
    }
}
