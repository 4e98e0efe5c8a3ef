package dedup.relay;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import picocli.CommandLine;

final class Fixtures {
    private Fixtures() {}

    /** Valid options, in which {@code overrides} replace or add values. */
    static Options options(String... overrides) {
        String required = "--bootstrap-server=127.0.0.1:1 --source=in --target=out --dead-letter=dead"
                + " --url=http://127.0.0.1:1 --topic=orders --key=record";
        List<String> arguments = new ArrayList<>(List.of(required.split(" ")));
        arguments.addAll(List.of(overrides));
        Options options = new Options();
        new CommandLine(options).setOverwrittenOptionsAllowed(true).parseArgs(arguments.toArray(String[]::new));
        return options;
    }

    static ConsumerRecord<byte[], byte[]> record(byte[] key, byte[] value) {
        return new ConsumerRecord<>("in", 0, 0, key, value);
    }

    static byte[] utf8(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }
}
