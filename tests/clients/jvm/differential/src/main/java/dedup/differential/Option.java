package dedup.differential;

import java.util.List;

/** A choice that a framework offers. A failure prints its name and value. */
record Option(String name, List<String> values) {
    Option(String name, String... values) {
        this(name, List.of(values));
    }

    Condition is(String... chosen) {
        for (String value : chosen) {
            if (!values.contains(value)) throw new IllegalArgumentException(name + " has no value " + value);
        }
        return new Condition(this, List.of(chosen));
    }

    Condition isNot(String... excluded) {
        List<String> others = is(excluded).values();
        return new Condition(
                this, values.stream().filter(value -> !others.contains(value)).toList());
    }

    /** The generator looks options up millions of times, and a string caches its hash. */
    @Override
    public int hashCode() {
        return name.hashCode();
    }

    @Override
    public boolean equals(Object other) {
        return this == other;
    }

    /** Holds if the option has one of these values. */
    record Condition(Option option, List<String> values) {}
}
