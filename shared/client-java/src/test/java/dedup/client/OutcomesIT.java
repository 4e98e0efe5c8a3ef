package dedup.client;

import static dedup.client.Fixture.CLIENT;
import static dedup.client.Fixture.HOLD_TOPIC;
import static dedup.client.Fixture.TOPIC;
import static dedup.client.Fixture.holdVerdict;
import static dedup.client.Fixture.newClaim;
import static dedup.client.Fixture.nextVerdict;
import static dedup.client.Fixture.process;
import static dedup.client.Fixture.replay;
import static dedup.client.Fixture.throwing;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dedup.testkit.EndlessProcess;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.net.http.HttpTimeoutException;
import java.nio.channels.ClosedByInterruptException;
import java.sql.SQLTimeoutException;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.SubmissionPublisher;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The rules of docs/internals/client-rules.md for Java's exceptions, interrupts and futures. */
public class OutcomesIT {
    private static void expect(Advice advice, String verdict, Handler<?> handler) {
        Claim claim = newClaim();
        Processed<?> result = process(claim, handler);
        Thread.interrupted();
        assertEquals(List.of(advice, verdict), List.of(result.advice(), nextVerdict(claim)));
    }

    @Test
    public void testTimeoutsAndInterruptsNeverRelease() {
        for (Exception error : List.of(new TimeoutException(), new SocketTimeoutException(), new HttpTimeoutException(""),
                new SQLTimeoutException(), new InterruptedException(), new ClosedByInterruptException(), new CancellationException())) {
            expect(Advice.HOLD, "in_progress", throwing(error));
            expect(Advice.HOLD, "in_progress", throwing(new IllegalStateException(new IOException(error))));
            expect(Advice.HOLD, "in_progress", work -> CompletableFuture.failedFuture(error));
        }
        expect(Advice.HOLD, "in_progress", work -> {
            Thread.currentThread().interrupt();
            throw new IOException("stopped");
        });
    }

    @Test
    public void testAHandlerCanReportAnUnknownOutcome() {
        Exception error = new OutcomeUnknownException("no confirmation");
        expect(Advice.HOLD, "in_progress", throwing(error));
        Processed.Unsettled<?> result = assertInstanceOf(Processed.Unsettled.class, process(newClaim(), throwing(error)));
        assertEquals(List.of(true, false, Optional.of(error)), List.of(result.ran(), result.finished(), result.error()));
    }

    @Test
    public void testAMissingIdIsNeverAKey() {
        assertEquals("eu:0", MessageKey.of("eu", 0));
        for (Object id : Arrays.asList(null, "", " ", Optional.empty(), new byte[1])) {
            assertThrows(IllegalArgumentException.class, () -> MessageKey.of("eu", id));
        }
    }

    @Test
    public void testAnyErrorTextReleases() {
        for (String text : List.of("\0\033\u0085", "\ud800", "\ud83d\ude00".repeat(900), "x" + "\ud83d\ude00".repeat(900), "timeout")) {
            expect(Advice.HOLD, "first", throwing(new IOException(text)));
        }
        Exception cyclic = new IOException();
        cyclic.initCause(new IOException(cyclic));
        expect(Advice.HOLD, "first", throwing(cyclic));
        expect(Advice.HOLD, "first", throwing(new IOException() {
            private static final long serialVersionUID = 1;

            @Override
            public String getMessage() {
                throw new IllegalStateException();
            }
        }));
    }

    @Test
    public void testALostLeaseNeverReleases() throws Exception {
        // A slow claim needs a renewal before the handler starts, and is withdrawn without one.
        AtomicBoolean started = new AtomicBoolean();
        Faulty.Step noRenewals = (server, request) ->
                started.get() && request.path().endsWith("/extend") ? null : Faulty.PASS_ON.reply(server, request);
        try (Faulty link = new Faulty(LiveIT.url("eu"), noRenewals)) {
            Claim claim = newClaim().lease(Duration.ofSeconds(1));
            DedupClient.of(link.url).processOnce(HOLD_TOPIC, claim, work -> {
                started.set(true);
                Fixture.waitUntil(() -> work.lost().isPresent());
                throw new IOException("stopped");
            });
            assertTrue(started.get(), "the handler ran");
            assertEquals("held lapsed", holdVerdict(claim.waitFor(Duration.ofSeconds(20))));
        }
    }

    @Test
    public void testInterruptsDoNotStopACompletion() throws Exception {
        Thread caller = Thread.currentThread();
        Faulty.Step interrupt = (server, request) -> {
            caller.interrupt();
            return null;
        };
        try (Faulty link = new Faulty(LiveIT.url("eu"), Faulty.PASS_ON, interrupt, interrupt, Faulty.PASS_ON)) {
            Claim claim = newClaim();
            DedupClient.of(link.url).processOnce(TOPIC, claim, work -> "paid");
            assertTrue(Thread.interrupted());
            assertEquals("paid", replay(claim).text());
        }
    }

    @Test
    public void testAnInterruptedThreadCompletesButDoesNotClaim() {
        Grant grant = assertInstanceOf(Grant.class, CLIENT.claim(TOPIC, newClaim()));
        Thread.currentThread().interrupt();
        try {
            assertEquals("done", CLIENT.complete(grant.claimToken(), null).state());
            assertFalse(assertThrows(DedupException.class, () -> CLIENT.claim(TOPIC, newClaim())).problem().applied());
        } finally {
            Thread.interrupted();
        }
    }

    private static CompletableFuture<String> later() {
        return CompletableFuture.supplyAsync(() -> "paid", CompletableFuture.delayedExecutor(100, TimeUnit.MILLISECONDS));
    }

    @Test
    public void testFuturesAreAwaited() {
        for (Handler<?> handler : List.<Handler<?>>of(work -> later(), work -> later().minimalCompletionStage(),
                work -> CompletableFuture.completedFuture(later()), work -> ForkJoinPool.commonPool().submit(() -> later().get()))) {
            Claim claim = newClaim();
            assertEquals("paid", process(claim, handler).response().text());
            assertEquals("paid", replay(claim).text());
        }
        assertEquals("[\"paid\"]", process(newClaim(), work -> List.of(later())).response().text());
    }

    @Test
    public void testFailedFuturesCountAsExceptions() {
        Object failed = CompletableFuture.failedFuture(new IOException());
        expect(Advice.HOLD, "first", work -> failed);
        expect(Advice.HOLD, "first", work -> Optional.of(failed));
        expect(Advice.HOLD, "in_progress", work -> List.of(failed, CompletableFuture.failedFuture(new TimeoutException())));
        expect(Advice.DEAD_LETTER, "duplicate", work -> CompletableFuture.failedFuture(new FailedForGoodException("declined")));
    }

    @Test
    public void testLazyValuesHaveAnUnknownOutcome() {
        for (Object lazy : List.of(Stream.of(1), IntStream.of(1), List.of(1).iterator(), new SubmissionPublisher<>(), new Thread(),
                (Callable<?>) () -> 1, (Supplier<?>) () -> 1, (Handler<?>) work -> 1, CompletableFuture.completedFuture(Stream.of(1)))) {
            expect(Advice.STOP, "in_progress", work -> lazy);
        }
    }

    @Test
    public void testARunningThreadIsAwaited() {
        Thread thread = new Thread(() -> later().join());
        expect(Advice.ACK, "duplicate", work -> {
            thread.start();
            return thread;
        });
        assertFalse(thread.isAlive());
    }

    @Test
    public void testARunningProcessIsAwaited() throws IOException {
        Process process = new ProcessBuilder("sleep", "1").start();
        expect(Advice.ACK, "duplicate", work -> process);
        assertFalse(process.isAlive());
    }

    @Test
    public void testAProcessThatOutlastsTheWaitHasAnUnknownOutcome() {
        expect(Advice.STOP, "in_progress", work -> new EndlessProcess());
    }

    private static class Receipt implements Supplier<String>, Runnable {
        @Override
        public String get() {
            return "paid";
        }

        @Override
        public void run() {}
    }

    private interface Page extends Iterable<String>, Supplier<Stream<String>> {
        @Override
        default Stream<String> get() {
            return Stream.of("paid");
        }
    }

    @Test
    public void testAResultThatOnlyResemblesUnfinishedWorkCompletes() {
        Page page = List.of("paid")::iterator;
        for (Object result : List.of(new Receipt(), page, Optional.of(page), List.of(new Receipt()), List.of("paid", Stream.of(1)),
                Map.of("format", (Supplier<?>) () -> 1), Thread.currentThread())) {
            expect(Advice.ACK, "duplicate", work -> result);
        }
    }

    @Test
    public void testPartlyRunResultsHaveAnUnknownOutcome() {
        expect(Advice.HOLD, "in_progress", work -> (Iterable<Integer>) Stream.of("x").map(Integer::valueOf)::iterator);
    }

    @Test
    public void testAResponseForAnotherKeyIsAnError() throws Exception {
        CLIENT.putMachine(TOPIC, Map.of("initial", "new", "transitions", Map.of("new", Map.of("pay", "paid")), "final", List.of("paid"),
            "window_ms", 60_000));
        Faulty.Step swap = (server, request) -> Faulty.PASS_ON.reply(server,
            new Faulty.Request(request.method(), request.path(), request.headers(), request.body().replace("mine", "not-mine")));
        try (Faulty link = new Faulty(LiveIT.url("eu"), swap)) {
            DedupClient client = DedupClient.of(link.url);
            Event event = Event.of("eu:mine", "pay", "1");
            for (Callable<?> call : List.<Callable<?>>of(() -> client.claim(TOPIC, Claim.of("eu:mine")), () -> client.event(TOPIC, event),
                    () -> client.check(TOPIC, Check.of("mine")), () -> client.lookup(TOPIC, "eu:mine", null))) {
                assertEquals("wrong-response", assertThrows(DedupException.class, call::call).problem().code());
            }
            assertInstanceOf(Item.Refused.class, client.eventBatch(TOPIC, List.of(event)).get(0));
            List<Item<ClaimDecision>> items = client.claimBatch(TOPIC, List.of(Claim.of("eu:mine"), Claim.of("bare"), Claim.of("bare")));
            assertEquals(List.of("wrong-response", "ok", "ok"), items.stream().map(item -> item.either(any -> "ok", Problem::code)).toList());
        }
    }
}
