package dedup.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** State machines, and keys and ids that the service hands out. */
public class MachinesIT {
    private final DedupClient client = LiveIT.client();
    private final String order = "eu:" + Question.newRequestId();

    private String machine(String by) {
        Map<String, Object> transitions = Map.of("created", Map.of("pay", "paid", "cancel", "cancelled"), "paid", Map.of("ship", "shipped"));
        Map<String, Object> definition = new LinkedHashMap<>(Map.of("initial", "created", "transitions", transitions, "order", by));
        definition.put("final", List.of("shipped", "cancelled"));
        definition.put("compensate", Map.of("cancelled", Map.of("pay", "refund")));
        definition.put("window_ms", 60_000);
        String name = "m" + Question.newRequestId();
        client.putMachine(name, definition);
        return name;
    }

    /** Seen to fail with event ids not sent. */
    @Test
    public void testAnEventHappensOnceAndOnlyWhereItMay() {
        String machine = machine("arrival");
        Event pay = Event.of(order, "pay", "p1").lease(Duration.ofSeconds(30)).owner("me");
        EventAnswer paid = client.event(machine, pay.expectedVersion(0));
        assertEquals(List.of("applied", "created", "paid", 1L), List.of(paid.verdict(), paid.from(), paid.to(), paid.version()));
        assertEquals("in_progress", client.event(machine, pay).verdict());
        client.complete(paid.claimToken(), null);
        assertEquals("duplicate", client.event(machine, pay).verdict());
        String other = order.replace("eu:", "us:");
        List<Event> events = List.of(Event.of(order, "cancel", "c1"), Event.of("nowhere:1", "pay", "p1"), Event.of(other, "cancel", "c1"),
            Event.of(other, "pay", "p1"));
        List<String> told = client.eventBatch(machine, events).stream()
            .map(item -> item.either(answer -> answer.verdict() + answer.compensate(), Problem::code)).toList();
        assertEquals(List.of("rejected", "unknown-region", "applied", "rejectedrefund"), told);
        assertEquals("paid", client.lookupEntity(machine, order).get("state"));
        assertEquals("created", client.getMachine(machine).get("initial"));
    }

    @Test
    public void testALateEventNamesWhatItChanges() {
        String machine = machine("event_time");
        client.event(machine, Event.of(order, "pay", "p1").occurredAt(Instant.ofEpochSecond(2)));
        EventAnswer late = client.event(machine, Event.of(order, "cancel", "c1").occurredAt(Instant.ofEpochSecond(1)));
        assertEquals(List.of(new EventAnswer.Name("p1", "pay", "refund")), late.overturned());
    }

    @Test
    public void testIssuedKeysAndIds() {
        String topic = "t" + Question.newRequestId();
        client.putTopic(topic, Map.of("window_ms", 60_000, "keys", "issued"));
        Check issued = Check.of(client.issueKeys(topic, 1, Duration.ofSeconds(30), "us").get(0).key());
        assertInstanceOf(First.class, client.check(topic, issued));
        assertInstanceOf(Refusal.Duplicate.class, client.check(topic, issued));
        Problem unknown = assertThrows(DedupException.class, () -> client.check(topic, Check.of(order))).problem();
        assertEquals(List.of("token-unknown", Advice.DEAD_LETTER), List.of(unknown.code(), unknown.advice()));
        assertInstanceOf(First.class, client.check("emails", Check.of(client.newIds(1, null).get(0))));
    }
}
