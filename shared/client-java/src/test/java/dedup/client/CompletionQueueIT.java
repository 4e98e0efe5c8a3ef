package dedup.client;

import static dedup.client.Fixture.TOPIC;
import static dedup.client.Fixture.newClaim;
import static dedup.client.Fixture.nextVerdict;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/** The limits of {@link OpenClaims#completeInBackground}. The starter's tests cover its use. */
@Isolated
class CompletionQueueIT {
    private static final String RECEIPT = "0123456789abcdef";
    private static final Faulty.Step OUTAGE = Faulty.reply(503, Map.of("code", "overloaded", "applied", "no"));

    private final Logger log = Logger.getLogger("dedup.client");
    private volatile Faulty.Step endings = Faulty.PASS_ON;
    private final Faulty link = new Faulty(
            LiveIT.url("eu"),
            (server, request) ->
                    (request.path().startsWith("/v1/claims/") ? endings : Faulty.PASS_ON).reply(server, request));
    private final DedupClient client = DedupClient.of(link.url).withTimes(Duration.ofMinutes(1), Duration.ofMinutes(4));

    CompletionQueueIT() throws IOException {
        log.setFilter(_ -> false);
    }

    @AfterEach
    void close() throws IOException {
        log.setFilter(null);
        link.close();
    }

    @Test
    void aFullQueueTakesNoMoreAndLosesNothingInAnOutage() {
        endings = OUTAGE;
        List<Claim> claims = Stream.generate(() -> newClaim().lease(Duration.ofMinutes(10)))
                .limit(1_000)
                .toList();
        claims.forEach(claim -> assertTrue(queue(null, claim)));

        assertFalse(queue(null, newClaim()));

        endings = Faulty.PASS_ON;
        assertEquals(0, client.flushCompletions());
        for (Item<ClaimDecision> item : client.claimBatch(TOPIC, claims)) {
            ClaimDecision decision = item.either(answer -> answer, _ -> null);
            assertEquals(
                    RECEIPT,
                    assertInstanceOf(Refusal.Duplicate.class, decision).raw().get("inbox_receipt"));
        }
        assertTrue(queue(null, newClaim()));
        assertEquals(0, client.flushCompletions());
    }

    @Test
    void aBatchAndALargeResultAreLeftToTheCaller() {
        assertFalse(queue(null, newClaim(), newClaim()));
        assertFalse(queue(new StoredResult(new byte[Ends.UPLOAD_BYTES_SAFE + 1], null), newClaim()));
    }

    @Test
    void aRejectedCompletionCostsNoOtherAndDelaysNoShutdown() {
        Claim lost = newClaim();
        Claim other = newClaim();
        OpenClaims first = client.openClaims(TOPIC, List.of(lost));
        OpenClaims second = client.openClaims(TOPIC, List.of(other));
        client.release(((Grant) first.decisions().getFirst().either(grant -> grant, _ -> null)).claimToken(), null);
        assertEquals("first", nextVerdict(lost));

        assertTrue(first.completeInBackground(null, RECEIPT, _ -> {}));
        assertTrue(second.completeInBackground(null, RECEIPT, _ -> {}));

        assertEquals(0, client.flushCompletions());
        assertEquals("in_progress", nextVerdict(lost));
        assertEquals("duplicate", nextVerdict(other));
    }

    private boolean queue(StoredResult result, Claim... claims) {
        try (OpenClaims open = client.openClaims(TOPIC, List.of(claims))) {
            return open.completeInBackground(result, RECEIPT, _ -> {});
        }
    }
}
