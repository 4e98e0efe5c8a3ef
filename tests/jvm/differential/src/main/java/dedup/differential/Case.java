package dedup.differential;

import java.util.List;

/** A set-up of a framework, with the id that selects it on the command line. */
record Case(Framework framework, int number, Setup setup) {
    String id() {
        return framework.id() + "-" + number;
    }

    String className(boolean dedup) {
        return Character.toUpperCase(framework.id().charAt(0))
                + framework.id().substring(1)
                + number
                + (dedup ? "Dedup" : "Plain");
    }

    List<Rule> refusals() {
        return framework.refused().stream().filter(rule -> rule.matches(setup)).toList();
    }
}
