package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.fail;

import dedup.spring.Idempotent;
import dedup.spring.MessageRejectedException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.GenericMessage;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

class InboxMySqlIT extends InboxContract {
    InboxMySqlIT() {
        super("MYSQL");
    }

    @Test
    void aNewTransactionRefusesAMessageThatCanBeAcknowledged() {
        own.createInbox();
        Acknowledging bean = startApplication(JDBC, Acknowledging.class).getBean(Acknowledging.class);
        Acknowledgment acknowledgment = () -> fail("acknowledged");

        assertThatThrownBy(() -> bean.handle(new GenericMessage<>("a", Map.of("kafka_acknowledgment", acknowledgment))))
                .hasMessageContaining("an acknowledgment would precede the commit");
        assertThat(verdict("a")).isEqualTo("first");
    }

    @ParameterizedTest
    @ValueSource(strings = {"duplicate", "lost", "new"})
    void aCallDoesNotFixItsCallersSnapshot(String key) {
        start();
        deposits.one("duplicate");
        Runnable restore = own.backUp();
        deposits.one("lost");
        restore.run();

        List<String> seen = application.getBean(TransactionTemplate.class).execute(status -> {
            deposits.one(key);
            own.jdbc.update("INSERT INTO effects (body) VALUES ('later')");
            return application.getBean(JdbcTemplate.class).queryForList("SELECT body FROM effects", String.class);
        });

        assertThat(seen).contains(key, "later");
    }

    @Test
    void theSearchForEarlierRowsFixesNoSnapshotAndLocksNoOtherKey() {
        start();
        JdbcTemplate jdbc = application.getBean(JdbcTemplate.class);
        work.during("a", () -> {
            insertIntoEveryGap();
            own.jdbc.update("INSERT INTO effects (body) VALUES ('later')");
            assertThat(jdbc.queryForList("SELECT body FROM effects", String.class))
                    .contains("later");
        });

        deposits.one("a");
    }

    @Test
    void aMissingRowLocksNoOtherKey() {
        createTopic(Map.of("max_attempts", 1));
        start();
        work.fail("exhausted", 1);
        assertThatThrownBy(() -> deposits.one("exhausted")).hasMessage("scripted failure");
        Runnable restore = own.backUp();
        deposits.one("lost");
        restore.run();

        application.getBean(TransactionTemplate.class).executeWithoutResult(status -> {
            assertThatThrownBy(() -> deposits.one("exhausted")).isInstanceOf(MessageRejectedException.class);
            deposits.one("lost");
            insertIntoEveryGap();
        });

        assertThat(own.effects()).containsExactly("lost");
        assertThat(own.inboxRows()).isEqualTo(1);
    }

    @Test
    void aKeyThatAnOlderClientAppliedLocksNoOtherKey() {
        start();
        insertClaimRow("a");

        application.getBean(TransactionTemplate.class).executeWithoutResult(status -> {
            application.getBean(JdbcTemplate.class).update("INSERT INTO effects (body) VALUES ('caller')");
            deposits.one("a");
            insertIntoEveryGap();
        });

        assertThat(own.effects()).containsExactly("caller");
    }

    @ParameterizedTest
    @ValueSource(strings = {"DEFAULT", "ANSI"})
    void aTableWithoutTransactionsFailsAtStartup(String sqlMode) {
        properties.put("spring.datasource.hikari.connection-init-sql", "SET sql_mode = " + sqlMode);
        own.createInbox();
        own.jdbc.execute("ALTER TABLE dedup_inbox ENGINE = MyISAM");
        assertStartupFails("InnoDB");
    }

    @Test
    void aReadOnlyCallerThatMeetsADuplicateIsToldSo() {
        start();
        deposits.one("a");

        assertNamesReadOnlyCaller("a");
    }

    @Test
    void aReadOnlyPoolIsNotReportedAsAMissingTable() {
        properties.put("spring.datasource.hikari.read-only", true);
        own.createInbox();

        assertThatThrownBy(() -> startApplication(JDBC, Deposits.class))
                .cause()
                .hasMessageContaining("read-only")
                .hasMessageNotContaining("to create it");
    }

    /** Uses another connection than the application, and fails if it has to wait. */
    private void insertIntoEveryGap() {
        own.jdbc.execute("SET innodb_lock_wait_timeout = 1");
        for (int first = 0; first < 256; first++) {
            String id = "%02x".formatted(first) + "f".repeat(30);
            own.jdbc.update("INSERT INTO dedup_inbox VALUES (UNHEX(?), 0, 0, 0, ?, NULL)", id, Long.MAX_VALUE);
        }
    }

    static class Acknowledging {
        @Idempotent(topic = NAME, group = "default", key = "#message.payload", mode = Idempotent.Mode.INBOX)
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void handle(Message<String> message) {
            fail("handled");
        }
    }
}
