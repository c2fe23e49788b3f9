import java.util.Arrays;
import org.redisson.Redisson;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

class RedissonProgram {
    public static void main(String[] args) {
        var nodes = Arrays.stream(args[1].split(",")).map(node -> "redis://" + node).toArray(String[]::new);
        var config = new Config().setCodec(StringCodec.INSTANCE);
        switch (args[0]) {
            case "sentinel" -> config.useSentinelServers().setMasterName("mymaster").addSentinelAddress(nodes);
            case "cluster" -> config.useClusterServers().addNodeAddress(nodes);
            default -> config.useSingleServer().setAddress(nodes[0]);
        }
        var client = Redisson.create(config);
        var topic = client.getTopic("items");
        topic.addListener(String.class, (channel, n) -> System.out.println("done " + n));
        Workload.repeat(n -> {
            var lock = client.getLock("lock:" + n);
            lock.lock();
            client.getBucket("plain:" + n).set(n);
            client.getAtomicLong("script:" + n).compareAndSet(0, Long.parseLong(n)); // runs a script
            System.out.println("acked " + n);
            lock.unlock();
            topic.publish(client.getBucket("plain:" + n).get()); // Redisson reads from a replica if there is one
        });
    }
}
