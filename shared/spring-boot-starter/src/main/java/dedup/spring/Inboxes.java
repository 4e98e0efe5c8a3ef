package dedup.spring;

import java.time.Duration;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.springframework.transaction.PlatformTransactionManager;

/** Keeps one {@link Inbox} per transaction manager, and prunes them on a background thread. */
final class Inboxes implements AutoCloseable {
    private static final long PRUNE_INTERVAL_MS_MAX = 60_000;

    private final Duration retention;
    private final Map<PlatformTransactionManager, Inbox> inboxes = new IdentityHashMap<>();
    private final ScheduledExecutorService pruner = Executors.newSingleThreadScheduledExecutor(task -> {
        Thread thread = new Thread(task, "dedup-inbox-pruner");
        thread.setDaemon(true);
        return thread;
    });

    Inboxes(Duration retention) {
        this.retention = retention;
    }

    /** Throws if the table cannot be used. */
    synchronized Inbox open(PlatformTransactionManager manager) {
        return inboxes.computeIfAbsent(manager, unused -> {
            Inbox inbox = new Inbox(manager, retention);
            inbox.verify();
            long intervalMs = Math.min(retention.toMillis(), PRUNE_INTERVAL_MS_MAX);
            pruner.scheduleWithFixedDelay(inbox::prune, intervalMs, intervalMs, TimeUnit.MILLISECONDS);
            return inbox;
        });
    }

    @Override
    public void close() {
        pruner.shutdownNow();
    }
}
