package dedup.differential;

import java.util.List;

/** A messaging framework: its options, and the application that uses a choice of them. */
interface Framework {
    /** The prefix of its set-ups' ids. */
    String id();

    String title();

    /** Taken from the framework's reference documentation. */
    List<Option> options();

    /** The combinations that do not work even without dedup. */
    List<Rule> impossible();

    /** The combinations that the starter may refuse. Any other refusal fails the test. */
    List<Rule> refused();

    ListenerSource source(Setup setup);

    /** Creates the topics or queues, and adds the settings and beans that use them to the application. */
    Destination configure(Setup setup, Application application);

    /** Whether the plain consumer goes on after a handler has failed. If not, it gets no such event. */
    default boolean survivesFailures(Setup setup) {
        return true;
    }

    /** Whether the application retries a failing message until it succeeds. */
    default boolean retriesForEver(Setup setup) {
        return false;
    }
}
