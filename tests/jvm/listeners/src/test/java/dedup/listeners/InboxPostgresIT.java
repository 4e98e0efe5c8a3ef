package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.catchThrowable;

import org.junit.jupiter.api.Test;
import org.springframework.jdbc.core.JdbcTemplate;

class InboxPostgresIT extends InboxContract {
    InboxPostgresIT() {
        super("POSTGRES");
    }

    @Test
    void aCaughtErrorThatAbortsTheTransactionFreesTheKey() {
        start();
        work.during("a", () -> catchThrowable(() -> application.getBean(JdbcTemplate.class).execute("SELECT 1 / 0")));

        deposits.one("a");

        assertThat(own.effects()).isEmpty();
        assertThat(verdict("a")).isEqualTo("first");
    }
}
