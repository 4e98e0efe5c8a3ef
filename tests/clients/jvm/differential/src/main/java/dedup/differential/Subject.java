package dedup.differential;

import java.util.List;
import java.util.function.Function;

/** A family of set-ups. Each is one application with dedup, and one to compare it with. */
interface Subject {
    /** The prefix of its set-ups' ids. */
    String id();

    /** Taken from the libraries' reference documentation. */
    List<Option> options();

    /** The combinations that do not work even without dedup. */
    List<Rule> impossible();

    /** The combinations that the starter must refuse. It must start all others. */
    List<Refusal> refused();

    /** Returns the Java source of an application's beans. */
    String render(Setup setup, String className, boolean dedup);

    Comparison compare(Case tested, Function<String, Class<?>> classes);
}
