package dedup.tests.memory;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatExceptionOfType;
import static org.assertj.core.api.Assertions.assertThatIllegalArgumentException;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dedup.client.Advice;
import dedup.client.Check;
import dedup.client.Claim;
import dedup.client.ClaimDecision;
import dedup.client.DedupClient;
import dedup.client.First;
import dedup.client.Grant;
import dedup.client.Processed;
import dedup.client.Refusal;
import dedup.client.StoredResult;
import dedup.junit.memory.InMemoryDedup;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.Test;

/** The stand-in without Spring. The conformance suite compares its responses with the service's. */
class InMemoryDedupIT {
    private final InMemoryDedup dedup = new InMemoryDedup();
    private final DedupClient client = dedup.client();

    /** The README's example. */
    @Test
    void sendsEachEmailOnce() {
        DedupClient client = new InMemoryDedup().client();
        List<String> sent = new ArrayList<>();

        client.processOnce("emails", "receipts", "order-1", work -> sent.add("receipt"));
        client.processOnce("emails", "receipts", "order-1", work -> sent.add("receipt"));

        assertEquals(List.of("receipt"), sent);
    }

    @Test
    void theReadmeShowsTheseTests() throws IOException {
        Path sources = Path.of("../src/test/java/dedup/tests/memory");
        String tests = Files.readString(sources.resolve("InMemoryDedupIT.java"))
                + Files.readString(sources.resolve("BillingIT.java"));
        String[] blocks = Files.readString(Path.of("../../../../../shared/junit/README.md"))
                .split("```java\n");

        assertThat(blocks).hasSize(3);
        for (String block : List.of(blocks).subList(1, blocks.length)) {
            String example = block.substring(0, block.indexOf("```")).replace("BillingTest", "BillingIT");
            assertThat(tests).contains(example.lines().map(String::strip).toList());
        }
    }

    @Test
    void instancesShareNoKeys() {
        assertThat(client.check("emails", Check.of("a"))).isInstanceOf(First.class);
        assertThat(new InMemoryDedup().client().check("emails", Check.of("a"))).isInstanceOf(First.class);
    }

    @Test
    void aLargeResultIsReplayed() {
        String text = "é".repeat(30_000);
        client.processOnce("emails", "default", "a", work -> text);

        Refusal.Duplicate duplicate = (Refusal.Duplicate) client.claim("emails", Claim.of("a"));
        assertThat(duplicate.result().map(StoredResult::text)).contains(text);
    }

    @Test
    void createTopicCreatesATopicOnlyOnce() {
        assertThat(client.createTopic("emails", Map.of("window_ms", 60_000))).isTrue();
        assertThat(client.createTopic("emails", Map.of("window_ms", 1_000))).isFalse();
        assertThat(client.getTopic("emails")).containsEntry("window_ms", 60_000L);
    }

    @Test
    void aDeclaredHoldLastsUntilTheKeyIsResolved() {
        dedup.topic("payouts", Map.of("on_failure", "hold"));
        Processed<Object> failed = client.processOnce("payouts", "default", "a", work -> {
            throw new IllegalStateException("declined");
        });
        dedup.advance(Duration.ofDays(30));

        assertThat(failed.advice()).isEqualTo(Advice.HOLD);
        assertThat(client.claim("payouts", Claim.of("a"))).isInstanceOf(Refusal.InDoubt.class);

        dedup.resolve("payouts", "a", null, "retry");
        assertThat(client.claim("payouts", Claim.of("a"))).isInstanceOf(Grant.class);
    }

    @Test
    void onlyAnUnfinishedKeyCanBeResolved() {
        client.claim("payouts", Claim.of("a").group("bank"));

        assertThatIllegalArgumentException()
                .isThrownBy(() -> dedup.resolve("payouts", "a", null, "succeeded"))
                .withMessageContaining("no unfinished record");
        dedup.resolve("payouts", "a", "bank", "succeeded", null, true);
        assertThat(client.claim("payouts", Claim.of("a").group("bank"))).isInstanceOf(Refusal.Duplicate.class);
    }

    @Test
    void resolveStoresAResult() {
        StoredResult result = StoredResult.of(Map.of("a", 1)).orElseThrow();
        client.claim("payouts", Claim.of("a"));
        dedup.advance(Duration.ofMinutes(1));

        dedup.resolve("payouts", "a", null, "succeeded", result);
        assertThat(((Refusal.Duplicate) client.claim("payouts", Claim.of("a"))).result())
                .contains(result);
    }

    @Test
    void resolveTakesAFenceAndForce() {
        String fence = ((Grant) client.claim("payouts", Claim.of("a"))).fence();

        assertThatIllegalArgumentException()
                .isThrownBy(() -> dedup.resolve("payouts", "a", null, "retry"))
                .withMessageContaining("lease is active");
        for (Class<?> verdict : List.of(Grant.class, Refusal.InProgress.class)) {
            dedup.resolve("payouts", "a", null, "retry", fence, true);
            assertThat(client.claim("payouts", Claim.of("a"))).isInstanceOf(verdict);
        }
    }

    @Test
    void racingThreadsRunEachKeyOnce() throws InterruptedException {
        AtomicInteger runs = new AtomicInteger();
        List<Callable<Processed<Integer>>> calls = IntStream.range(0, 800)
                .<Callable<Processed<Integer>>>mapToObj(call -> () ->
                        client.processOnce("emails", "default", "key-" + call / 8, work -> runs.incrementAndGet()))
                .toList();
        ExecutorService threads = Executors.newFixedThreadPool(8);
        threads.invokeAll(calls);
        threads.shutdown();

        assertThat(runs).hasValue(100);
    }

    @Test
    void advancingTheClockWakesAWaitingClaim() throws Exception {
        FutureTask<ClaimDecision> waiting = new FutureTask<>(this::waitForKey);
        startWaiting(waiting);

        dedup.advance(Duration.ofHours(2));

        // The claim's own wait would end only after 20 seconds.
        assertThat(((Grant) waiting.get(15, TimeUnit.SECONDS)).attempt()).isEqualTo(2);
    }

    @Test
    void anInterruptEndsAWait() throws Exception {
        FutureTask<ClaimDecision> waiting = new FutureTask<>(this::waitForKey);
        startWaiting(waiting).interrupt();

        assertThat(waiting.get(1, TimeUnit.MINUTES)).isInstanceOf(Refusal.InProgress.class);
    }

    @Test
    void theClockCannotGoBack() {
        assertThatIllegalArgumentException().isThrownBy(() -> dedup.advance(Duration.ofSeconds(-1)));
    }

    @Test
    void anUnsupportedCallFailsTheTest() {
        assertUnsupported("POST /v1/ids", () -> client.newIds(1, null));
        assertUnsupported("the field keep_results_ms", () -> dedup.topic("emails", Map.of("keep_results_ms", 0)));
        assertUnsupported("the policy mode: observe", () -> dedup.topic("emails", Map.of("mode", "observe")));
    }

    private ClaimDecision waitForKey() {
        return client.claim("emails", Claim.of("a").waitFor(Duration.ofMinutes(5)));
    }

    private Thread startWaiting(Runnable claim) {
        client.claim("emails", Claim.of("a").lease(Duration.ofHours(1)));
        Thread thread = new Thread(claim);
        thread.setDaemon(true);
        thread.start();
        await().atMost(Duration.ofMinutes(1)).until(() -> thread.getState() == Thread.State.TIMED_WAITING);
        return thread;
    }

    private static void assertUnsupported(String what, ThrowingCallable call) {
        assertThatExceptionOfType(AssertionError.class).isThrownBy(call).withMessageContainingAll(what, "@DedupTest");
    }
}
