import io.lettuce.core.*;
import io.lettuce.core.cluster.*;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.pubsub.*;
import java.util.Arrays;

class LettuceProgram {
    public static void main(String[] args) {
        if (args[0].equals("cluster")) {
            var nodes = Arrays.stream(args[1].split(",")).map(node -> RedisURI.create("redis://" + node)).toList();
            var client = RedisClusterClient.create(nodes);
            run(client.connect().sync(), client.connectPubSub());
        } else {
            var url = args[0].equals("sentinel") ? "redis-sentinel://%s#mymaster" : "redis://%s";
            var client = RedisClient.create(url.formatted(args[1]));
            run(client.connect().sync(), client.connectPubSub());
        }
    }

    static void run(RedisClusterCommands<String, String> client, StatefulRedisPubSubConnection<String, String> pubsub) {
        pubsub.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String channel, String n) {
                System.out.println("done " + n);
            }
        });
        pubsub.sync().subscribe("items");
        Workload.repeat(n -> {
            client.set("plain:" + n, n);
            client.eval(Workload.SCRIPT, ScriptOutputType.STATUS, new String[] {"script:" + n}, n);
            System.out.println("acked " + n);
            client.publish("items", n);
        });
    }
}
