import java.util.Arrays;
import java.util.stream.Collectors;
import redis.clients.jedis.*;

class JedisProgram {
    public static void main(String[] args) {
        var nodes = Arrays.stream(args[1].split(",")).map(HostAndPort::from).collect(Collectors.toSet());
        UnifiedJedis client = switch (args[0]) {
            case "sentinel" -> RedisSentinelClient.builder().masterName("mymaster").sentinels(nodes).build();
            case "cluster" -> RedisClusterClient.create(nodes);
            default -> RedisClient.create(HostAndPort.from(args[1]));
        };
        new Thread(() -> Workload.repeat(attempt -> client.subscribe(new JedisPubSub() {
            @Override
            public void onMessage(String channel, String n) {
                System.out.println("done " + n);
            }
        }, "items"))).start();
        Workload.repeat(n -> {
            client.set("plain:" + n, n);
            client.eval(Workload.SCRIPT, 1, "script:" + n, n);
            System.out.println("acked " + n);
            client.publish("items", n);
        });
    }
}
