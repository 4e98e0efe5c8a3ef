package dedup.client;

import static dedup.client.Fixture.CLIENT;
import static dedup.client.Fixture.HOLD_TOPIC;
import static dedup.client.Fixture.TOPIC;
import static dedup.client.Fixture.holdVerdict;
import static dedup.client.Fixture.newClaim;
import static dedup.client.Fixture.nextVerdict;
import static dedup.client.Fixture.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Test;

class OpenClaimsIT {
    private static final Duration SHORT_LEASE = Duration.ofSeconds(5);

    @Test
    void completesThePrefixAndReleasesTheRest() {
        List<Claim> claims = List.of(newClaim(), newClaim(), newClaim());
        try (OpenClaims open = CLIENT.openClaims(TOPIC, claims)) {
            open.releaseFrom(2, "not started");
            assertEquals(List.of(), open.complete(null, false));
        }
        assertEquals(
                List.of("duplicate", "duplicate", "first"),
                claims.stream().map(Fixture::nextVerdict).toList());
    }

    @Test
    void aFailedCompletionOmitsItsReceipt() {
        List<Claim> claims = List.of(newClaim(), newClaim());
        try (OpenClaims open = CLIENT.openClaims(TOPIC, claims)) {
            assertEquals(List.of(), open.complete(null, true, Map.of(0, "f00dfeed00000001")));
        }
        for (Claim claim : claims) {
            Refusal.Duplicate duplicate = (Refusal.Duplicate) CLIENT.claim(TOPIC, claim);
            assertNull(duplicate.raw().get("inbox_receipt"));
        }
    }

    @Test
    void aFailureInTheMiddleKeepsTheOrder() {
        Map.of(new IOException("declined"), "first", new TimeoutException(), "in_progress")
                .forEach((error, verdict) -> {
                    List<Claim> claims = List.of(newClaim(), newClaim(), newClaim());
                    try (OpenClaims open = CLIENT.openClaims(TOPIC, claims)) {
                        open.failAt(1, error);
                        assertEquals(List.of(), open.complete(null, false));
                    }
                    assertEquals(
                            List.of("duplicate", verdict, "first"),
                            claims.stream().map(Fixture::nextVerdict).toList());
                });
    }

    @Test
    void leavesAnotherWorkersClaimAlone() {
        Claim foreign = newClaim();
        Claim own = newClaim();
        assertEquals("first", nextVerdict(foreign));
        try (OpenClaims open = CLIENT.openClaims(TOPIC, List.of(foreign, own))) {
            open.fail(new IOException("declined"));
        }
        assertEquals("in_progress", nextVerdict(foreign));
        assertEquals("first", nextVerdict(own));
    }

    @Test
    void renewsEveryLeaseUntilItIsClosed() throws InterruptedException {
        List<Claim> claims = List.of(newClaim().lease(SHORT_LEASE), newClaim().lease(SHORT_LEASE));
        try (OpenClaims open = CLIENT.openClaims(HOLD_TOPIC, claims)) {
            assertEquals(2, open.decisions().size());
            Claim notRenewed = newClaim().lease(SHORT_LEASE);
            assertEquals("first", holdVerdict(notRenewed));
            waitUntil(() -> holdVerdict(notRenewed).equals("held lapsed"));
            claims.forEach(claim -> assertEquals("in_progress", holdVerdict(claim)));
        }
        waitUntil(() -> claims.stream().map(Fixture::holdVerdict).allMatch("held lapsed"::equals));
    }

    @Test
    void letsTheLeaseExpireAfterATimeout() throws InterruptedException {
        Claim claim = newClaim().lease(SHORT_LEASE);
        try (OpenClaims open = CLIENT.openClaims(HOLD_TOPIC, List.of(claim))) {
            open.fail(new IllegalStateException(new TimeoutException()));
        }
        waitUntil(() -> holdVerdict(claim).equals("held lapsed"));
    }

    @Test
    void completesWithoutAResultThatIsTooLarge() {
        Claim claim = newClaim();
        try (OpenClaims open = CLIENT.openClaims(TOPIC, List.of(claim))) {
            assertEquals(List.of(), open.complete(new StoredResult(new byte[1_000_000], null), false));
        }
        assertEquals("duplicate", nextVerdict(claim));
    }
}
