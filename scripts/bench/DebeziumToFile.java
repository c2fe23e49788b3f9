// The peer of scripts/bench/debezium: writes a number of changes to FOLDER/debezium.jsonl, and exits.
// Schemas and tombstones are off and batches are large, so that Debezium does no more work than the job requires.
//
//   java DebeziumToFile POSTGRES_URL FOLDER CHANGES

import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Properties;

public final class DebeziumToFile implements DebeziumEngine.ChangeConsumer<ChangeEvent<String, String>> {
    private final Writer output;
    private long remaining;

    private DebeziumToFile(Writer output, long changes) {
        this.output = output;
        this.remaining = changes;
    }

    @Override
    public void handleBatch(List<ChangeEvent<String, String>> events,
            DebeziumEngine.RecordCommitter<ChangeEvent<String, String>> committer) throws InterruptedException {
        try {
            for (ChangeEvent<String, String> event : events) {
                if (event.destination().equals("bench.public.orders")) {
                    output.write(event.value());
                    output.write('\n');
                    remaining--;
                }
                committer.markProcessed(event);
            }
            output.flush();
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
        committer.markBatchFinished();
        if (remaining <= 0) Runtime.getRuntime().halt(0);
    }

    private static Properties settings(URI url, Path folder) {
        String[] login = url.getUserInfo().split(":", 2);
        Properties settings = new Properties();
        settings.setProperty("name", "bench");
        settings.setProperty("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        settings.setProperty("offset.storage.file.filename", folder.resolve("offsets").toString());
        settings.setProperty("database.hostname", url.getHost());
        settings.setProperty("database.port", Integer.toString(url.getPort()));
        settings.setProperty("database.user", login[0]);
        settings.setProperty("database.password", login.length > 1 ? login[1] : "");
        settings.setProperty("database.dbname", url.getPath().substring(1));
        settings.setProperty("topic.prefix", "bench");
        settings.setProperty("plugin.name", "pgoutput");
        settings.setProperty("slot.name", "debezium");
        settings.setProperty("publication.name", "debezium");
        settings.setProperty("snapshot.mode", "no_data");
        settings.setProperty("converter.schemas.enable", "false");
        settings.setProperty("tombstones.on.delete", "false");
        settings.setProperty("max.batch.size", "8192");
        settings.setProperty("max.queue.size", "16384");
        return settings;
    }

    public static void main(String[] arguments) throws IOException {
        Path folder = Path.of(arguments[1]);
        Writer output = Files.newBufferedWriter(folder.resolve("debezium.jsonl"));
        DebeziumEngine.create(Json.class)
                .using(settings(URI.create(arguments[0]), folder))
                .notifying(new DebeziumToFile(output, Long.parseLong(arguments[2])))
                .using((succeeded, message, failure) -> {
                    System.err.println(message);
                    Runtime.getRuntime().halt(1);
                })
                .build()
                .run();
    }
}
