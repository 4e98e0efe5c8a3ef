package dedup.spring.transaction;

import dedup.client.DedupClient;
import dedup.client.Grant;
import dedup.spring.Idempotent;
import dedup.spring.topic.RecentPolicy;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.AopInfrastructureBean;
import org.springframework.context.SmartLifecycle;

/** Decides which inbox claims may complete after their call has returned, and waits for those at shutdown. */
public final class BackgroundCompletions implements SmartLifecycle, AopInfrastructureBean {
    private final Duration retention;
    private final Set<DedupClient> clients = ConcurrentHashMap.newKeySet();
    private final Map<String, RecentPolicy> policies = new ConcurrentHashMap<>();
    private volatile boolean running;

    public BackgroundCompletions(Duration retention) {
        this.retention = retention;
    }

    /** Returns the test for a grant of this topic whose row is committed. */
    public Predicate<Grant> rule(DedupClient client, String topic) {
        clients.add(client);
        RecentPolicy recent = policies.computeIfAbsent(topic, _ -> new RecentPolicy(client, topic));
        return grant -> running
                && recent.get().filter(policy -> mayStayOpen(grant, policy)).isPresent();
    }

    /**
     * After a crash, the claim of an acknowledged message stays open. Its key must then need no operator, and its
     * window must end with the retention, because the claim and its row stay until then.
     */
    private boolean mayStayOpen(Grant grant, Map<String, Object> policy) {
        boolean isLastAttempt = policy.get("max_attempts") instanceof Long max && max > 0 && grant.attempt() >= max;
        boolean isWindowShort = policy.get("window_ms") instanceof Long ms && ms <= retention.toMillis();
        return "retry".equals(policy.get("on_failure")) && !isLastAttempt && isWindowShort;
    }

    @Override
    public void start() {
        running = true;
    }

    @Override
    public void stop() {
        running = false;
        int open = clients.stream().mapToInt(DedupClient::flushCompletions).sum();
        if (open == 0) return;
        LogFactory.getLog(Idempotent.class)
                .warn("Shutting down before the dedup service has recorded " + open + " completions. Their claims will"
                        + " expire, and their rows in dedup_inbox will stop duplicates.");
    }

    @Override
    public boolean isRunning() {
        return running;
    }

    /** Stops after {@code Shutdown}, which waits for the running work. */
    @Override
    public int getPhase() {
        return -1;
    }
}
