package dedup.differential;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;
import org.springframework.boot.SpringBootVersion;

/** Inbox mode against a hand-written inbox table, under what surrounds transactions in real applications. */
final class InboxSetups implements Subject {
    static final String MYSQL = "MySQL";
    static final String MARIADB = "MariaDB";
    static final String POSTGRES = "Postgres";
    static final Option DATABASE = new Option("Database", MYSQL, MARIADB, POSTGRES);

    static final String JDBC = "`JdbcTemplate`";
    static final String MYBATIS = "MyBatis";
    static final String MYBATIS_PLUS = "MyBatis-Plus";
    static final Option ACCESS = new Option("Data access", JDBC, MYBATIS, MYBATIS_PLUS);

    static final String PLAIN_SOURCE = "plain";
    static final String DYNAMIC = "dynamic-datasource";
    static final String ROUTED = "the same with `@DS` on the listener";
    static final Option SOURCE = new Option("Data source", PLAIN_SOURCE, DYNAMIC, ROUTED);

    static final String NONE = "none";
    static final String SPRING_RETRY = "Spring Retry";
    static final String RESILIENCE4J = "Resilience4j";
    static final String SPRING_CORE = "Spring Framework 7 (Boot 4 only)";
    static final Option RETRY = new Option("Retry on the method", NONE, SPRING_RETRY, RESILIENCE4J, SPRING_CORE);

    static final String DEFAULT_ORDER = "default";
    static final String RETRY_FIRST = "retry first";
    static final String TRANSACTION_FIRST = "transaction first";
    static final String RETRY_LAST = "retry at the lowest precedence";
    static final Option ORDER = new Option("Advice order", DEFAULT_ORDER, RETRY_FIRST, TRANSACTION_FIRST, RETRY_LAST);

    static final String REQUIRED = "`REQUIRED`";
    static final String REQUIRES_NEW = "`REQUIRES_NEW`";
    static final String NO_ROLLBACK = "`noRollbackFor`";
    static final Option TRANSACTION =
            new Option("`@Transactional` on the method", NONE, REQUIRED, REQUIRES_NEW, NO_ROLLBACK);

    static final String DIRECT = "no transaction";
    static final String TRANSACTIONAL = "`@Transactional`";
    static final String REPEATS = "the same, repeating its body after a deadlock";
    static final String NESTED = "`NESTED` savepoint";
    static final String DS_TRANSACTIONAL = "`@DSTransactional`";
    static final String INBOX = "another inbox method";
    static final String AFTER_COMMIT = "`afterCommit`";
    static final String EVENT = "`@TransactionalEventListener`";
    static final Option CALLER =
            new Option("Caller", DIRECT, TRANSACTIONAL, REPEATS, NESTED, DS_TRANSACTIONAL, INBOX, AFTER_COMMIT, EVENT);

    @Override
    public String id() {
        return "inbox";
    }

    @Override
    public List<Option> options() {
        return List.of(DATABASE, ACCESS, SOURCE, RETRY, ORDER, TRANSACTION, CALLER);
    }

    @Override
    public List<Rule> impossible() {
        List<Rule> rules = new ArrayList<>(List.of(
                new Rule("it needs its data source", CALLER.is(DS_TRANSACTIONAL), SOURCE.is(PLAIN_SOURCE)),
                new Rule("Spring rejects it", CALLER.is(EVENT), TRANSACTION.is(REQUIRED, NO_ROLLBACK)),
                new Rule("it has no order", RETRY.is(NONE, SPRING_CORE), ORDER.is(RETRY_FIRST, RETRY_LAST))));
        if (SpringBootVersion.getVersion().startsWith("3.")) rules.add(new Rule("too old", RETRY.is(SPRING_CORE)));
        return rules;
    }

    @Override
    public List<Refusal> refused() {
        return List.of(
                new Refusal(
                        RETRY_LAST,
                        "inside its transaction",
                        ORDER.is(RETRY_LAST),
                        RETRY.is(SPRING_RETRY, RESILIENCE4J)),
                new Refusal(EVENT + " without Spring Modulith's registry", "exists only in memory", CALLER.is(EVENT)));
    }

    @Override
    public String render(Setup setup, String className, boolean dedup) {
        return new InboxSource(setup, dedup).render(className);
    }

    @Override
    public Comparison compare(Case tested, Function<String, Class<?>> classes) {
        try (InboxRun inbox = new InboxRun(tested, classes.apply(tested.className(true)), true);
                InboxRun table = new InboxRun(tested, classes.apply(tested.className(false)), false)) {
            if (!tested.refusals().isEmpty()) return Comparison.ofRequiredRefusal(tested, inbox::start);
            try {
                inbox.start();
            } catch (RuntimeException error) {
                return Comparison.ofFailedStart(error);
            }
            table.start();
            List<String> violations = new InboxScript(tested.setup(), table, inbox).play();
            return new Comparison(
                    violations.isEmpty() ? Comparison.Verdict.PASSED : Comparison.Verdict.FAILED,
                    violations,
                    null,
                    null);
        } catch (RuntimeException error) {
            return Comparison.ofBrokenTest(tested, error);
        }
    }
}
