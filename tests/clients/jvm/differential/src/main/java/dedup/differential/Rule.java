package dedup.differential;

import java.util.List;

/** Describes the set-ups that meet all of its conditions. */
record Rule(String text, List<Option.Condition> conditions) {
    Rule(String text, Option.Condition... conditions) {
        this(text, List.of(conditions));
    }

    boolean matches(Setup setup) {
        for (Option.Condition condition : conditions) {
            if (!setup.meets(condition)) return false;
        }
        return true;
    }
}
