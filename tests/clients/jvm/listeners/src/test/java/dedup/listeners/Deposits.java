package dedup.listeners;

import static dedup.listeners.ApplicationTest.NAME;

import dedup.client.FailedForGoodException;
import dedup.spring.Idempotent;
import java.io.IOException;
import java.util.List;
import java.util.UUID;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

/** The methods that {@link InboxContract} calls. Without {@code @Transactional}, the starter opens the transaction. */
class Deposits {
    @Autowired
    JdbcTemplate jdbc;

    @Autowired
    Work work;

    @Idempotent(topic = NAME, group = "default", key = "#body", mode = Idempotent.Mode.INBOX)
    public String one(String body) {
        jdbc.update("INSERT INTO effects (body) VALUES (?)", body);
        work.process(body);
        return UUID.randomUUID().toString();
    }

    @Idempotent(topic = NAME, group = "default", key = "#bodies", mode = Idempotent.Mode.INBOX, batch = true)
    public void all(List<String> bodies) {
        bodies.forEach(this::one);
    }

    @Idempotent(topic = NAME, group = "default", key = "#body", mode = Idempotent.Mode.INBOX)
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void failSeparately(String body) throws IOException {
        one(body);
        throw new IOException("checked");
    }

    @Idempotent(topic = NAME, group = "default", key = "#body", mode = Idempotent.Mode.INBOX)
    public void decline(String body) throws FailedForGoodException {
        one(body);
        throw new FailedForGoodException("declined");
    }
}
