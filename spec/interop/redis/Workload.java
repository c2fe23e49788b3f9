import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/** Shared by the Java programs. Each writes directly and in a script, and publishes each number to a subscriber. */
class Workload {
    static final String SCRIPT = "return redis.call('set', KEYS[1], ARGV[1])";

    static void repeat(Consumer<String> step) {
        for (int n = 1; ; n++) {
            try {
                step.accept(Integer.toString(n));
            } catch (RuntimeException error) {
                System.err.println(error);
            }
            LockSupport.parkNanos(10_000_000);
        }
    }
}
