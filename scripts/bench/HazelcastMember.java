// One of the three members of scripts/bench/hazelcast.
//
//     HazelcastMember FIRST_PORT INDEX [KEYS WARM_UP_SECONDS]
//
// Member 0 loads the keys, warms up and prints "ready". For each input line "OPERATION THREADS TIME_MS", it then runs a
// round and prints the number of calls.
import com.hazelcast.config.Config;
import com.hazelcast.core.Hazelcast;
import com.hazelcast.map.IMap;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Objects;
import java.util.Scanner;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;

public class HazelcastMember {
    static final byte[] VALUE = new byte[100];
    static final ExecutorService CALLERS = Executors.newFixedThreadPool(16);
    static IMap<String, byte[]> map;
    static String[] keys;
    static volatile boolean isOver;

    static Config configure(int firstPort, int index) {
        var config = new Config().setClusterName("bench-" + firstPort)
            .setProperty("hazelcast.phone.home.enabled", "false")
            .setProperty("hazelcast.socket.bind.any", "false")
            .setProperty("hazelcast.logging.type", "none")
            .setProperty("hazelcast.wait.seconds.before.join", "0")
            .setProperty("hazelcast.initial.min.cluster.size", "3");
        var network = config.getNetworkConfig().setPort(firstPort + index).setPortAutoIncrement(false);
        network.getInterfaces().setEnabled(true).addInterface("127.0.0.1");
        var join = network.getJoin();
        join.getMulticastConfig().setEnabled(false);
        join.getAutoDetectionConfig().setEnabled(false);
        for (int i = 0; i < 3; i++) join.getTcpIpConfig().setEnabled(true).addMember("127.0.0.1:" + (firstPort + i));
        config.getMapConfig("cache").setBackupCount(0).setAsyncBackupCount(1);
        return config;
    }

    static void call(String operation, String key) {
        switch (operation) {
            case "cache-get" -> Objects.requireNonNull(map.get(key));
            case "cache-put" -> map.set(key, VALUE);
            case "lock" -> {
                map.lock(key);
                map.unlock(key);
            }
            default -> throw new IllegalArgumentException(operation);
        }
    }

    static long runRound(String operation, int threads, int timeMs) throws Exception {
        var counts = new ArrayList<Future<Long>>();
        isOver = false;
        for (int i = 0; i < threads; i++)
            counts.add(CALLERS.submit(() -> {
                long calls = 0;
                do {
                    call(operation, keys[ThreadLocalRandom.current().nextInt(keys.length)]);
                    calls++;
                } while (!isOver);
                return calls;
            }));
        Thread.sleep(timeMs);
        isOver = true;
        long sum = 0;
        for (var count : counts) sum += count.get();
        return sum;
    }

    public static void main(String[] args) throws Exception {
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        int index = Integer.parseInt(args[1]);
        map = Hazelcast.newHazelcastInstance(configure(Integer.parseInt(args[0]), index)).getMap("cache");
        if (index > 0) return;
        keys = new String[Integer.parseInt(args[2])];
        var entries = new HashMap<String, byte[]>();
        for (int i = 0; i < keys.length; i++) {
            keys[i] = String.format("key:%06d", i);
            entries.put(keys[i], VALUE);
        }
        map.setAll(entries);
        // Most of the warm-up uses one thread, which leaves CPU time for the JIT compilers.
        for (int second = 0; second < Integer.parseInt(args[3]); second++)
            for (var operation : new String[] {"cache-get", "cache-put", "lock"})
                runRound(operation, second % 4 == 0 ? 16 : 1, 333);
        System.out.println("ready");
        for (var input = new Scanner(System.in); input.hasNext();)
            System.out.print(runRound(input.next(), input.nextInt(), input.nextInt()) + "\n"); // One write.
    }
}
