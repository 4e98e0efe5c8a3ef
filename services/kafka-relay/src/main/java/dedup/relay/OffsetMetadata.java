package dedup.relay;

import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The text that the relay commits with an offset.
 *
 * <p>Stored offsets can also have the formats of earlier releases: 0.4.0 began the text with {@code relay}, and 0.3.0
 * wrote only {@code topic-id=ID}.
 *
 * @param topicId the topic that the offset belongs to. Kafka stores offsets by topic name, so a late commit can attach
 *     an old offset to a recreated topic
 * @param checkedSince no record at or after the offset was checked before this time; null if none has been checked
 */
record OffsetMetadata(String topicId, HomeTime checkedSince) {
    private static final Pattern FORMAT = Pattern.compile("(?:relay )?topic-id=(\\S*) ?(.*)");
    private static final Pattern CHECKED_SINCE = Pattern.compile("checked-since=([0-9]{1,18})@(\\S*)");
    private static final String UNCHECKED = "unchecked";

    /** Returns nothing for an offset that an operator has set. */
    static Optional<OffsetMetadata> parse(String text) {
        Matcher fields = FORMAT.matcher(text);
        return fields.matches()
                ? Optional.of(new OffsetMetadata(fields.group(1), parseChecks(fields.group(2))))
                : Optional.empty();
    }

    String format() {
        String checks =
                checkedSince == null ? UNCHECKED : "checked-since=" + checkedSince.ms() + "@" + checkedSince.home();
        return "topic-id=" + topicId + " " + checks;
    }

    private static HomeTime parseChecks(String text) {
        if (text.equals(UNCHECKED)) {
            return null;
        }
        Matcher since = CHECKED_SINCE.matcher(text);
        return since.matches() ? new HomeTime(since.group(2), Long.parseLong(since.group(1))) : HomeTime.UNKNOWN;
    }
}
