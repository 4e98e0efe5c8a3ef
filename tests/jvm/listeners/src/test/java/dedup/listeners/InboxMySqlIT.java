package dedup.listeners;

import org.junit.jupiter.api.Test;

class InboxMySqlIT extends InboxContract {
    InboxMySqlIT() {
        super("MYSQL");
    }

    @Test
    void aTableWithoutTransactionsFailsAtStartup() {
        own.createInbox();
        own.jdbc.execute("ALTER TABLE dedup_inbox ENGINE = MyISAM");
        assertStartupFails("InnoDB");
    }
}
