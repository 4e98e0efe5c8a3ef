package dedup.spring.transaction;

import java.time.Duration;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.springframework.context.SmartLifecycle;
import org.springframework.transaction.PlatformTransactionManager;

/** Keeps one {@link Inbox} per transaction manager, and prunes them on a background thread. */
public final class Inboxes implements SmartLifecycle, AutoCloseable {
    private static final long PRUNE_INTERVAL_MS_MAX = 60_000;

    private final Duration retention;
    private final Map<PlatformTransactionManager, Inbox> inboxes = new IdentityHashMap<>();
    private final ScheduledExecutorService pruner = Executors.newSingleThreadScheduledExecutor(task -> {
        Thread thread = new Thread(task, "dedup-inbox-pruner");
        thread.setDaemon(true);
        return thread;
    });
    private volatile boolean running;

    public Inboxes(Duration retention) {
        this.retention = retention;
    }

    public synchronized Inbox open(PlatformTransactionManager manager) {
        return inboxes.computeIfAbsent(manager, unused -> {
            Inbox inbox = new Inbox(manager, retention);
            long intervalMs = Math.min(retention.toMillis(), PRUNE_INTERVAL_MS_MAX);
            pruner.scheduleWithFixedDelay(inbox::prune, intervalMs, intervalMs, TimeUnit.MILLISECONDS);
            return inbox;
        });
    }

    /** Fails the startup if a table cannot be used. A lazy bean's table is verified at its first call instead. */
    @Override
    public synchronized void start() {
        inboxes.values().forEach(Inbox::verifyAtStartup);
        running = true;
    }

    /** Before any listener container or web server. */
    @Override
    public int getPhase() {
        return Integer.MIN_VALUE;
    }

    @Override
    public void stop() {
        running = false;
    }

    @Override
    public boolean isRunning() {
        return running;
    }

    @Override
    public void close() {
        pruner.shutdownNow();
    }
}
