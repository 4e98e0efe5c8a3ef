import org.apache.rocketmq.store.ha.DefaultHAService;

/** Keeps the replication port closed. RocketMQ has no setting that binds it to loopback. */
public final class NoReplication extends DefaultHAService {
    @Override
    public void start() {}
}
