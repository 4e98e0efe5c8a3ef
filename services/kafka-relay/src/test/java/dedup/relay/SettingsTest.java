package dedup.relay;

import static dedup.relay.Fixtures.options;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class SettingsTest {
    private final Properties file = new Properties();

    @ParameterizedTest
    @ValueSource(
            strings = {
                "--target=in",
                "--dead-letter=in",
                "--dead-letter=out",
                "--batch-size=0",
                "--batch-size=1001",
                "--region=eu:",
                "--topic=..",
                "--topic=my orders",
                "--url=http://two words",
                "--url=http://",
                "--url=http://localhost:80800",
                "--group= "
            })
    void rejectsInvalidOptions(String option) {
        assertThrows(IllegalArgumentException.class, options(option)::validate);
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "isolation.level",
                "enable.auto.commit",
                "auto.offset.reset",
                "acks",
                "enable.idempotence",
                "transactional.id",
                "group.id",
                "interceptor.classes"
            })
    void rejectsPropertiesThatBreakTheGuarantee(String name) {
        file.setProperty(name, "x");
        Exception error = assertThrows(IllegalArgumentException.class, () -> new KafkaSettings(options(), file));
        assertTrue(error.getMessage().contains(name));
    }

    @Test
    void theFileReachesEveryClientAndOverridesDefaults() {
        file.setProperty("security.protocol", "SASL_SSL");
        file.setProperty("transaction.timeout.ms", "60000");
        KafkaSettings kafka = new KafkaSettings(options(), file);
        assertEquals("SASL_SSL", kafka.admin().get("security.protocol"));
        assertEquals("SASL_SSL", kafka.consumer().get("security.protocol"));
        assertEquals("SASL_SSL", kafka.producer(1_000).get("security.protocol"));
        assertEquals("60000", kafka.producer(1_000).get("transaction.timeout.ms"));
    }

    @Test
    void readsAFileWithAByteOrderMarkAndNamesAWrongEncoding(@TempDir Path directory) throws IOException {
        Path path = directory.resolve("kafka.properties");
        Options options = options("--kafka-config=" + path);
        Files.writeString(path, "\uFEFFsecurity.protocol=SSL\r\n");
        assertEquals("SSL", KafkaSettings.load(options).admin().get("security.protocol"));
        for (Charset charset : List.of(StandardCharsets.UTF_16, StandardCharsets.UTF_16LE)) {
            Files.writeString(path, "security.protocol=SSL\n", charset);
            Exception error = assertThrows(IllegalArgumentException.class, () -> KafkaSettings.load(options));
            assertTrue(error.getMessage().contains("UTF-8"), error.getMessage());
        }
    }

    @Test
    void instancesShareATransactionalIdOnlyByName() {
        assertNotEquals(transactionalId(options()), transactionalId(options()));
        assertEquals("dedup-relay:in:out:a", transactionalId(options("--instance-id=a")));
    }

    @Test
    void anInvalidTokenIsNotQuoted() {
        Exception error = assertThrows(IllegalArgumentException.class, () -> new Checker(options(), "hunter2\n"));
        assertFalse(error.getMessage().contains("hunter2"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"Module required password=a hunter2;", "Module password=hunter2;", "hunter2"})
    void malformedSaslSettingsAreFatalAndNotQuoted(String jaas) {
        file.setProperty("security.protocol", "SASL_PLAINTEXT");
        file.setProperty("sasl.jaas.config", jaas);
        KafkaSettings kafka = new KafkaSettings(options(), file);
        KafkaException error = assertThrows(KafkaException.class, () -> new Topics(options(), kafka));
        String message = assertThrows(FatalException.class, () -> KafkaErrors.throwIfFatal(error, false))
                .getMessage();
        assertTrue(message.contains("sasl.jaas.config") && !message.contains("hunter2"), message);
    }

    @Test
    void missingAclsAreFatalButFencingIsNot() {
        KafkaException denied = new KafkaException("failed", new TopicAuthorizationException("denied"));
        assertThrows(FatalException.class, () -> KafkaErrors.throwIfFatal(denied, true));
        assertDoesNotThrow(() -> KafkaErrors.throwIfFatal(new ProducerFencedException("fenced"), false));
    }

    private Object transactionalId(Options options) {
        return new KafkaSettings(options, file).producer(1_000).get("transactional.id");
    }
}
