import java.util.Objects;
import java.util.concurrent.Callable;

/** A client that stays open through all faults. */
abstract class Library {
    /** Selects the slot that fails over and migrates. */
    static final String TAG = "{writes}";
    /** Whether to apply the settings that docs/reference/clients.md recommends. */
    static final boolean TUNED = System.getenv("CLIENT_DEFAULTS") == null;

    /** Adds a member to a set. */
    abstract void add(String key, String member);

    /** Exercises the library's main features, on new keys that contain {@code id}. */
    abstract void check(String id) throws Exception;

    static void expect(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", got " + actual);
        }
    }

    static void await(Callable<Boolean> condition) throws Exception {
        for (int polls = 0; !condition.call(); polls++) {
            if (polls == 500) {
                throw new AssertionError("timed out");
            }
            Thread.sleep(20);
        }
    }

    /** The libraries log every attempt to reconnect. */
    static void disableLogging() {
        java.util.logging.LogManager.getLogManager().reset();
    }
}
