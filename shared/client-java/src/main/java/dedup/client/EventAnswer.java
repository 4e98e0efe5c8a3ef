package dedup.client;

import java.io.Serializable;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * The response to a state machine event. Strings that do not apply are empty.
 *
 * @param verdict {@code applied}, {@code duplicate}, {@code in_progress}, {@code mismatch}, {@code rejected}, {@code conflict},
 *     {@code skipped} or {@code stale}
 * @param from the entity's state before the event
 * @param to the entity's state after the event
 * @param version the entity's version after the event, or its current version if the event was not recorded
 * @param state the entity's current state, if this event did not determine it; empty if the entity does not exist
 * @param compensate the corrective action that the machine defines for this event in this state. A {@code duplicate} repeats
 *     it and the three lists, so act on them for every verdict, and make those actions idempotent
 * @param overturned with event-time ordering, later events that were applied and are now skipped; undo their work
 * @param nowApplied later events that were skipped and are now applied; do their work
 * @param changed later events that now start from another state; perform their {@code compensate} actions
 * @param claimToken for an event with a lease, the token that completes or releases its work
 * @param attempt the number of the attempt at that work, starting at 1
 * @param previous how the previous attempt ended, if there was one
 * @param raw all fields of the JSON response
 */
public record EventAnswer(String verdict, String from, String to, long version, String state, String compensate, List<Name> overturned,
        List<Name> nowApplied, List<Name> changed, String claimToken, long attempt, Optional<Grant.Previous> previous,
        Map<String, Object> raw) implements Serializable {
    /** A later event that a late event affected, with the corrective action for the state from which it now starts. */
    public record Name(String eventId, String event, String compensate) implements Serializable {
        static List<Name> read(List<?> names) {
            return names.stream().map(Fields::of)
                .map(name -> new Name(name.text("event_id"), name.text("event"), name.text("compensate"))).toList();
        }
    }

    /**
     * Returns what to do with the message once the event's work is done. For {@code rejected} and {@code conflict} it is always
     * {@link Advice#HOLD}, so count the deliveries and dead-letter the message after a few.
     */
    public Advice advice() {
        return Advice.ofEvent(verdict);
    }

    private Object writeReplace() {
        return new SerialForm(this);
    }

    static EventAnswer read(Object raw) {
        Fields fields = Fields.of(raw);
        return new EventAnswer(fields.text("verdict"), fields.text("from"), fields.text("to"), fields.number("version"), fields.text("state"),
            fields.text("compensate"), Name.read(fields.list("overturned")), Name.read(fields.list("now_applied")),
            Name.read(fields.list("changed")), fields.text("claim_token"), fields.number("attempt"),
            Optional.ofNullable(fields.raw().get("previous")).map(Grant.Previous::read), fields.raw());
    }
}
