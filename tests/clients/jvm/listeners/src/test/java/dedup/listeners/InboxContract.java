package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dedup.client.Claim;
import dedup.spring.IdempotencyObserver.Outcome;
import dedup.spring.MessageRejectedException;
import dedup.spring.RetryLaterException;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.ResourceLock;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** What inbox mode guarantees on each database. The shop's scenario adds real crashes. */
abstract class InboxContract extends InboxApplicationTest {
    InboxContract(String server) {
        super(server);
    }

    @Test
    void aRedeliveryAfterALostCompletionGetsTheStoredValue() {
        start();
        String receipt = depositWithoutCompletion("a");

        assertThat(deposits.one("a")).isEqualTo(receipt);

        assertThat(deposits.one("a")).as("after the completion").isEqualTo(receipt);
        assertThat(work.attempts).containsExactly("a");
        assertThat(events.count(Outcome.PROCESSED)).isEqualTo(1);
        assertThat(events.count(Outcome.DUPLICATE)).isEqualTo(2);
    }

    /** Releases 0.3.0 and 0.4.0 find a key by the conflict on this row. */
    @Test
    void aKeyGetsOnlyItsStableRow() throws NoSuchAlgorithmException {
        start();
        deposits.one("a");

        byte[] scoped = (name + "\0default\0eu:a").getBytes(StandardCharsets.UTF_8);
        byte[] id = Arrays.copyOf(MessageDigest.getInstance("SHA-256").digest(scoped), 16);
        long pruneAtMs = own.jdbc.queryForObject(
                "SELECT prune_at_ms FROM dedup_inbox WHERE key_id = ?", Long.class, (Object) id);
        assertThat(pruneAtMs - 7_000_000_000_000_000_000L).isGreaterThan(System.currentTimeMillis());
        assertThat(own.inboxRows()).isEqualTo(1);
    }

    @Test
    void aClaimRowOfAnEarlierReleasePreventsARepeatUntilItsKeyIsForgotten() {
        start();
        List.of("a", "b", "c").forEach(this::insertClaimRow);

        assertThat(deposits.one("a")).isEqualTo("earlier");
        String inCallers = application.getBean(TransactionTemplate.class).execute(_ -> deposits.one("b"));
        assertThat(inCallers).isEqualTo("earlier");
        deposits.all(List.of("new", "c"));
        assertThat(work.attempts).containsExactly("new");
        assertThat(Stream.of("a", "b", "c").map(this::verdict)).containsOnly("duplicate");

        operate("forget", Map.of("key", "a"));
        assertThat(depositWithoutCompletion("a")).isNotEqualTo("earlier").isEqualTo(deposits.one("a"));
        assertThat(own.effects()).containsExactly("new", "a");
        assertThat(own.inboxRows()).isEqualTo(4);
    }

    @Test
    void onlyAForgetLetsAKeyRunAgain() {
        start();
        String first = depositWithoutCompletion("a");
        operate("resolve", Map.of("key", "a", "as", "retry", "force", true));
        assertThat(deposits.one("a")).isEqualTo(first);

        operate("forget", Map.of("key", "a"));
        work.fail("a", 1);
        assertThatThrownBy(() -> deposits.one("a")).hasMessage("scripted failure");
        String second = depositWithoutCompletion("a");
        assertThat(deposits.one("a")).isEqualTo(second).isNotEqualTo(first);

        operate("forget-all", Map.of());
        deposits.one("a");
        assertThat(own.effects()).containsExactly("a", "a", "a");
    }

    @Test
    void aReplayAfterARestoreAppliesOnlyTheLostMessages() {
        start();
        String kept = deposits.one("a");
        Runnable restore = own.backUp();
        String lost = deposits.one("b");
        depositWithoutCompletion("c");
        deposits.all(List.of("c", "d"));
        restore.run();

        work.fail("b", 1);
        assertThatThrownBy(() -> deposits.one("b")).hasMessage("scripted failure");
        assertThat(deposits.one("a")).isEqualTo(kept);
        assertThat(deposits.one("b")).isNotEqualTo(lost).isEqualTo(deposits.one("b"));
        for (int replay = 0; replay < 2; replay++) deposits.all(List.of("a", "b", "c", "c", "new", "d"));

        assertThat(own.effects()).containsExactly("a", "b", "c", "new", "d");
        assertThat(events.count(Outcome.PROCESSED)).isEqualTo(8);
    }

    @Test
    void aKeyOfAnotherDatabaseOrOfAnOperatorIsSkipped() {
        start();
        try (InboxDatabase other = new InboxDatabase(server, name + "-other")) {
            other.createInbox();
            other.createEffects();
            properties.putAll(other.properties);
            try (ConfigurableApplicationContext elsewhere = startApplication(JDBC, Deposits.class)) {
                elsewhere.getBean(Deposits.class).one("elsewhere");
            }
        }
        claimElsewhere("resolved");
        operate("resolve", Map.of("key", "resolved", "as", "succeeded", "force", true));

        deposits.all(List.of("elsewhere", "resolved", "new"));

        assertThat(own.effects()).containsExactly("new");
    }

    @Test
    void aRowThatAFastClockHasPrunedIsNotMissed() {
        properties.put("dedup.inbox.retention", "1s");
        own.createInbox();
        startWith("");
        long tableId = own.jdbc.queryForObject(
                "SELECT attempt_id FROM dedup_inbox WHERE key_id = ?", Long.class, (Object) new byte[16]);
        deposits.one("a");
        eventually(() -> assertThat(own.inboxRows()).isZero());
        long watermarkMs = own.jdbc.queryForObject("SELECT max(granted_at_ms) FROM dedup_inbox", Long.class);
        assertThat(watermarkMs).isPositive();

        // The same state, as a consumer sees it whose clock is a day behind.
        long aheadMs = watermarkMs + 86_400_000;
        own.jdbc.update("UPDATE dedup_inbox SET granted_at_ms = ?", aheadMs);
        Map.of("pruned", aheadMs / 1000, "lost", aheadMs / 1000 + 1)
                .forEach((key, keptUntilS) -> Servers.DEDUP
                        .openClaims(name, List.of(Claim.of(key)))
                        .complete(null, false, Map.of(0, "%08x%08x".formatted(tableId, keptUntilS))));
        deposits.all(List.of("a", "pruned", "lost"));

        assertThat(own.effects()).containsExactly("a", "lost");
    }

    @Test
    void aProxyMaySendPlainReadsToAReplica() {
        own.createInbox();
        own.createEffects();
        deposits = startApplication(JDBC, Deposits.class, ReadSplitter.class).getBean(Deposits.class);

        assertThat(deposits.one("a")).isEqualTo(deposits.one("a"));
        deposits.all(List.of("a", "b"));

        assertThat(own.effects()).containsExactly("a", "b");
    }

    @Test
    void aHeldKeyWithARowNeedsNoOperator() {
        createTopic(Map.of("on_failure", "hold"));
        start();
        work.during(
                "a",
                () -> TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                    @Override
                    public void afterCommit() {
                        Work.crash();
                    }
                }));
        assertThatThrownBy(() -> deposits.one("a")).hasMessage("scripted failure");
        assertThat(verdict("a")).isEqualTo("in_doubt");
        assertThat(deposits.one("a")).isNotNull();

        operate("forget", Map.of("key", "a", "force", true));
        work.fail("a", 1);
        assertThatThrownBy(() -> deposits.one("a")).hasMessage("scripted failure");
        assertThatThrownBy(() -> deposits.one("a")).hasMessageContaining("in doubt");
        assertThat(own.effects()).containsExactly("a");
    }

    @Test
    void aLazyBeanCommitsWhenItIsFirstCalledAfterTheCallersCommit() {
        own.createInbox();
        own.createEffects();
        properties.put("spring.main.lazy-initialization", true);
        properties.put("spring.datasource.hikari.auto-commit", false);
        application = startApplication(JDBC, Deposits.class);

        application
                .getBean(TransactionTemplate.class)
                .executeWithoutResult(status ->
                        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                            @Override
                            public void afterCommit() {
                                application.getBean(Deposits.class).one("a");
                            }
                        }));

        assertThat(own.effects()).containsExactly("a");
    }

    @Test
    void aCheckedExceptionLeavesANewTransactionUnchanged() {
        start();
        assertThatThrownBy(() -> deposits.failSeparately("a")).isInstanceOf(IOException.class);
        deposits.one("a");
        assertThat(own.effects()).containsExactly("a");
    }

    @Test
    void aKeyRunsAgainAfterItsWindowAndInObserveMode() {
        createTopic(Map.of("window_ms", 1_000, "lease_ms", 1_000));
        start();
        String first = deposits.one("a");
        eventually(() -> assertThat(deposits.one("a")).isNotEqualTo(first));

        createTopic(Map.of("mode", "observe"));
        assertThat(deposits.one("b")).isNotEqualTo(deposits.one("b"));
    }

    @Test
    void aSuccessorWaitsForTheTransactionOfAWorkerThatLostItsLease() {
        start();
        AtomicReference<CompletableFuture<String>> successor = new AtomicReference<>();
        work.during("commits", () -> successor.set(takeOver("commits")));
        assertThat(deposits.one("commits")).isEqualTo(successor.get().join());

        work.during("fails", () -> {
            successor.set(takeOver("fails"));
            Work.crash();
        });
        assertThatThrownBy(() -> deposits.one("fails")).hasMessage("scripted failure");
        successor.get().join();

        assertThat(own.effects()).containsExactly("commits", "fails");
    }

    @Test
    void aCallersOlderSnapshotDoesNotHideTheRow() {
        start();
        application.getBean(TransactionTemplate.class).executeWithoutResult(status -> {
            application.getBean(JdbcTemplate.class).queryForList("SELECT key_id FROM dedup_inbox");
            String receipt = inBackground(() -> depositWithoutCompletion("a")).join();

            assertThat(deposits.one("a")).isEqualTo(receipt);
        });
        assertThat(own.effects()).containsExactly("a");
        assertThat(verdict("a")).isEqualTo("duplicate");
    }

    @Test
    void aBatchTakesOneInsertAndComparesKeysExactly() {
        start();
        int statements = own.proxy.count("INTO dedup_inbox");
        work.during("a", () -> operate("force-release", Map.of("key", "a")));
        deposits.all(List.of("a", "A", "á", "a ", "a"));
        assertThat(own.proxy.count("INTO dedup_inbox")).isEqualTo(statements + 1);

        operate("forget", Map.of("key", "á"));
        deposits.all(List.of("new", "a", "A", "á"));

        assertThat(own.effects()).containsExactly("a", "A", "á", "a ", "new", "á");
        assertThat(Stream.of("new", "a", "á").map(this::verdict)).containsOnly("duplicate");
    }

    @Test
    void aPermanentFailureLeavesNoWrites() {
        start();
        assertThatThrownBy(() -> deposits.decline("a")).isInstanceOf(MessageRejectedException.class);
        assertThatThrownBy(() -> deposits.one("a")).isInstanceOf(MessageRejectedException.class);
        assertThat(own.effects()).isEmpty();
        assertThat(own.inboxRows()).isZero();
    }

    @Test
    void writesAfterARollbackInsideTheMethodAreNotCommitted() {
        start();
        JdbcTemplate jdbc = application.getBean(JdbcTemplate.class);
        work.during("a", () -> {
            jdbc.execute("ROLLBACK");
            jdbc.update("INSERT INTO effects (body) VALUES ('without a row')");
        });
        assertThatThrownBy(() -> deposits.all(List.of("a"))).hasMessageContaining("continued after a rollback");
        assertThat(own.effects()).isEmpty();
    }

    @Test
    void expiredRowsArePrunedAndTheServiceStillHasTheirKeys() {
        start();
        deposits.one("kept");
        properties.put("dedup.inbox.retention", "1s");
        Deposits brief = startApplication(JDBC, Deposits.class).getBean(Deposits.class);
        brief.all(IntStream.range(0, 520).mapToObj(Integer::toString).toList());

        eventually(() -> assertThat(own.inboxRows()).isEqualTo(1));

        brief.all(List.of("7"));
        assertThat(own.effects()).hasSize(521);
    }

    @Test
    void aRowWithoutACompletionStaysUntilItsWindowEnds() {
        createTopic(Map.of("window_ms", Duration.ofDays(30).toMillis()));
        start();
        String receipt = depositWithoutCompletion("crashed");
        depositWithoutCompletion("abandoned");
        deposits.one("single");
        deposits.all(List.of("a", "b"));
        application.getBean(TransactionTemplate.class).execute(_ -> deposits.one("joined"));

        pruneAfter(Duration.ofDays(8), 2);

        assertThat(deposits.one("crashed")).isEqualTo(receipt);
        assertThat(own.effects()).containsExactly("crashed", "abandoned", "single", "a", "b", "joined");
        pruneAfter(Duration.ofDays(23), 0);
    }

    @Test
    void aRowWithoutACompletionStaysIfItsWindowNeverEnds() {
        createTopic(Map.of("window_ms", "forever"));
        start();
        insertClaimRow("earlier release");
        String receipt = depositWithoutCompletion("crashed");
        deposits.one("completed");

        pruneAfter(Duration.ofDays(400), 2);

        assertThat(deposits.one("crashed")).isEqualTo(receipt);
        assertThat(deposits.one("earlier release")).isEqualTo("earlier");
        assertThat(own.effects()).containsExactly("crashed", "completed");
    }

    @Test
    void aTableThatDisappearsUsesNoAttempt() {
        createTopic(Map.of("max_attempts", 1));
        start();
        own.jdbc.execute("DROP TABLE dedup_inbox");
        for (int call = 0; call < 3; call++) {
            assertThatThrownBy(() -> deposits.one("a")).isInstanceOf(RetryLaterException.class);
        }

        own.createInbox();
        deposits.one("a");

        assertThat(work.attempts).containsExactly("a");
    }

    @Test
    void aMissingTableOrPrimaryKeyFailsAtStartup() {
        assertStartupFails("spring.flyway.locations");
        own.createInbox();
        own.jdbc.execute("ALTER TABLE dedup_inbox RENAME TO original");
        own.jdbc.execute("CREATE TABLE dedup_inbox AS SELECT * FROM original");
        assertStartupFails("dedup_inbox");
    }

    @Test
    void aReadOnlyCallerIsToldSo() {
        start();

        assertNamesReadOnlyCaller("a");

        deposits.one("a");
        assertThat(work.attempts).containsExactly("a");
    }

    @Test
    void onlyAMissingTableIsReportedAsMissing() {
        start();
        own.jdbc.execute("ALTER TABLE dedup_inbox DROP COLUMN granted_at_ms");

        assertThatThrownBy(() -> deposits.one("a"))
                .isInstanceOf(RetryLaterException.class)
                .hasMessageContaining("granted_at_ms")
                .hasMessageNotContaining("to create it");
    }

    @Test
    void afterAnOutageAtStartupTheFirstCallChecksTheTable() {
        own.proxy.cut();
        startWith("");
        own.proxy.restore();
        assertThatThrownBy(() -> deposits.one("a")).hasMessageContaining("spring.flyway.locations");
        assertThat(service.count("/claims")).isZero();

        own.createInbox();
        deposits.one("a");

        assertThat(own.effects()).containsExactly("a");
    }

    @Test
    void aRetryInAFailedTransactionIsNoDuplicate() {
        start();
        work.fail("a", 2);
        application.getBean(TransactionTemplate.class).executeWithoutResult(status -> {
            for (int call = 0; call < 2; call++) {
                assertThatThrownBy(() -> deposits.all(List.of("a"))).hasMessage("scripted failure");
            }
            status.setRollbackOnly();
        });
    }

    @Test
    void flywayCreatesTheTable() {
        properties.put("spring.flyway.enabled", true);
        properties.put("spring.flyway.locations", "classpath:db/migration,classpath:dedup/inbox/" + flywayDirectory());
        startWith("|Flyway");
        assertThat(depositWithoutCompletion("a")).isEqualTo(deposits.one("a"));
    }

    @Test
    @ResourceLock("Liquibase has global state")
    void liquibaseCreatesTheTable() {
        properties.put("spring.liquibase.enabled", true);
        startWith("|Liquibase");
        assertThat(depositWithoutCompletion("a")).isEqualTo(deposits.one("a"));
    }

    String flywayDirectory() {
        return "{vendor}";
    }

    void assertStartupFails(String message) {
        assertThatThrownBy(() -> startApplication(JDBC, Deposits.class)).hasStackTraceContaining(message);
    }

    void assertNamesReadOnlyCaller(String key) {
        assertThatThrownBy(() -> depositInReadOnlyTransaction(key))
                .hasMessageContaining("the caller's transaction is read-only")
                .hasMessageNotContaining("to create it")
                .isInstanceOfSatisfying(
                        RetryLaterException.class,
                        error -> assertThat(error.reason()).isEqualTo(RetryLaterException.Reason.MISCONFIGURED));
    }

    String depositInReadOnlyTransaction(String key) {
        var readOnly = new TransactionTemplate(application.getBean(PlatformTransactionManager.class));
        readOnly.setReadOnly(true);
        return readOnly.execute(status -> deposits.one(key));
    }
}
