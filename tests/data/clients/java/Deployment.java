import java.util.List;

/** The servers under test. The ports of a group are its Sentinel ports. */
record Deployment(Mode mode, List<Integer> ports) {
    enum Mode { STANDALONE, GROUP, CLUSTER }

    static final String HOST = "127.0.0.1";
    static final String GROUP_NAME = "mymaster";

    List<String> addresses() {
        return ports.stream().map(port -> HOST + ":" + port).toList();
    }

    List<String> urls() {
        return addresses().stream().map(address -> "redis://" + address).toList();
    }
}
