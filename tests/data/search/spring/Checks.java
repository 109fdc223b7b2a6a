package example;

import java.util.Objects;
import java.util.Scanner;
import java.util.function.Consumer;
import java.util.function.Supplier;
import redis.clients.jedis.HostAndPort;

/** The assertions of the Spring programs, and their side of the protocol that ../run describes. */
final class Checks {
    private static boolean failed;

    private Checks() {}

    /** Calls each half with the address of the primary, and exits with 1 if a check has failed. */
    static void run(Consumer<HostAndPort> write, Consumer<HostAndPort> read) {
        var runner = System.out;
        // Keeps the libraries' output out of the protocol.
        System.setOut(System.err);
        write.accept(HostAndPort.from(System.getenv("PRIMARY")));
        runner.println("written");
        read.accept(HostAndPort.from(new Scanner(System.in).nextLine()));
        System.exit(failed ? 1 : 0);
    }

    /** Reports a wrong result or an exception, and continues so that one run shows all failures. */
    static void check(String name, Object expected, Supplier<Object> call) {
        Object actual;
        try {
            actual = call.get();
        } catch (RuntimeException error) {
            actual = error;
        }
        if (!Objects.equals(expected, actual)) {
            System.err.printf("FAILED %s: expected %s, got %s%n", name, expected, actual);
            failed = true;
        }
    }
}
