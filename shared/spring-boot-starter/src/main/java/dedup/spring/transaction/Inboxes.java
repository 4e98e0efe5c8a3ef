package dedup.spring.transaction;

import dedup.spring.lifecycle.StartupStep;
import java.time.Duration;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.springframework.transaction.PlatformTransactionManager;

/** Keeps one {@link Inbox} per transaction manager, and prunes them on a background thread. */
public final class Inboxes extends StartupStep implements AutoCloseable {
    private static final long PRUNE_INTERVAL_MS_MAX = 60_000;
    private static final long CONFIRM_INTERVAL_MS = 1_000;

    private final Duration retention;
    private final Map<PlatformTransactionManager, Inbox> inboxes = new IdentityHashMap<>();
    private final ScheduledExecutorService pruner = Executors.newSingleThreadScheduledExecutor(
            Thread.ofPlatform().name("dedup-inbox-pruner").daemon().factory());

    public Inboxes(Duration retention) {
        this.retention = retention;
    }

    public synchronized Inbox open(PlatformTransactionManager manager) {
        return inboxes.computeIfAbsent(manager, unused -> {
            Inbox inbox = new Inbox(manager, retention);
            long intervalMs = Math.min(retention.toMillis(), PRUNE_INTERVAL_MS_MAX);
            pruner.scheduleWithFixedDelay(
                    inbox::confirm, CONFIRM_INTERVAL_MS, CONFIRM_INTERVAL_MS, TimeUnit.MILLISECONDS);
            pruner.scheduleWithFixedDelay(inbox::prune, intervalMs, intervalMs, TimeUnit.MILLISECONDS);
            return inbox;
        });
    }

    /** Fails the startup if a table cannot be used. A lazy bean's table is verified at its first call instead. */
    @Override
    protected synchronized void run() {
        inboxes.values().forEach(Inbox::verifyAtStartup);
    }

    @Override
    public void close() {
        pruner.shutdownNow();
    }
}
