package dedup.spring.annotation;

import dedup.client.DedupClient;
import dedup.spring.DedupProperties;
import dedup.spring.IdempotencyObserver;
import dedup.spring.Idempotent;
import dedup.spring.lifecycle.UnsafeSetupException;
import dedup.spring.stream.StreamBinding;
import dedup.spring.topic.TopicSetup;
import dedup.spring.transaction.BackgroundCompletions;
import dedup.spring.transaction.HeldKeys;
import dedup.spring.transaction.InboxKeyStore;
import dedup.spring.transaction.Inboxes;
import dedup.spring.transaction.KeyStore;
import dedup.spring.transaction.MethodTransaction;
import dedup.spring.transaction.ServiceKeyStore;
import dedup.spring.transaction.SqlFunctions;
import dedup.spring.transaction.SqlKeyStore;
import dedup.spring.verdict.KeyRouting;
import dedup.spring.verdict.Reporter;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.core.env.Environment;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/** The validated settings and collaborators of one {@link Idempotent} method. */
public final class IdempotentMethod {
    final String name;
    final Signature signature;
    final MessageReader reader;
    final ResultCodec codec;
    final MethodTransaction transaction;
    /** If false, the method runs for every message, as if its {@code condition} were false. */
    final boolean enabled;
    /** Null unless enabled. */
    final KeyStore store;

    /** Null if the annotation names none. */
    final VerifyMethod verify;

    final Waiter waiter;
    final MessageGate gate;
    final Reporter reporter;
    final HeldKeys heldKeys = new HeldKeys();
    final ListenerAnnotations annotations;
    /** Whether Spring Cloud Stream calls the method. */
    final boolean isBoundFunction;

    final String group;
    /** Whether the method has been seen to acknowledge messages manually. */
    volatile boolean acknowledges;

    /** Whether a web request gives up at the first sign of an outage, because the application set no time limit. */
    final boolean failsFast;

    private final String topic;
    private final Idempotent.Mode mode;

    public IdempotentMethod(Method method, Class<?> type, ConfigurableListableBeanFactory beans, boolean enabled) {
        Idempotent annotation = findAnnotation(method, type);
        this.enabled = enabled;
        name = ClassUtils.getQualifiedMethodName(method, type);
        DedupProperties defaults = beans.getBean(DedupProperties.class);
        topic = resolve(beans, annotation.topic(), "");
        Assert.isTrue(topic.matches(".*[^.].*"), "topic must be the name of a dedup topic");
        mode = annotation.mode();
        group = resolve(beans, annotation.group(), null);
        if (group == null) {
            throw new UnsafeSetupException(
                    name,
                    "has an empty group, so it could skip the messages of another consumer",
                    "Set a group that names this consumer, such as \"billing\".");
        }
        String region = resolve(beans, annotation.region(), defaults.region());
        String leaseText = resolve(beans, annotation.lease(), null);
        Duration lease = leaseText == null ? null : DurationStyle.detectAndParse(leaseText);
        Assert.isTrue(lease == null || lease.toSeconds() >= 1, "lease must be at least 1s");

        annotations = new ListenerAnnotations(method, type);
        isBoundFunction = StreamBinding.isFunction(method, type)
                && Stream.of(beans.getBeanNamesForType(type, false, false))
                        .anyMatch(bean -> StreamBinding.of(bean, beans.getBean(Environment.class))
                                .isPresent());
        signature = new Signature(method, annotation, annotations.isListener());
        reader = new MessageReader(method, annotation, region, beans);
        codec = new ResultCodec(method, type, annotations.isListener(), annotation.storeResult());
        verify = VerifyMethod.find(
                method,
                type,
                annotation,
                resolve(beans, annotation.verify(), null),
                resolve(beans, annotation.verifyAfter(), null));
        transaction = new MethodTransaction(method, type, mode, beans);
        waiter = new Waiter(this, annotation.whenBlocked(), defaults.waitTime(), beans.getBean(Shutdown.class));
        gate = new MessageGate(
                this,
                beans.getBean(Shutdown.class),
                beans.getBeanProvider(DedupClient.class),
                annotation.whenBlocked());
        List<IdempotencyObserver> observers =
                beans.getBeanProvider(IdempotencyObserver.class).orderedStream().toList();
        reporter = new Reporter(name, topic, mode, observers);

        KeyRouting routing = new KeyRouting(region != null);
        Assert.isTrue(
                lease == null || mode != Idempotent.Mode.TRANSACTIONAL,
                "lease has no effect in TRANSACTIONAL mode; remove it");
        if (opensTransaction()) {
            transaction.requireJoinable(mode, signature.isBatch(), annotations.isListener());
        }
        RetryLibraries.validate(method, type, mode, beans);
        if (!enabled) {
            store = null;
            failsFast = false;
        } else if (mode == Idempotent.Mode.TRANSACTIONAL) {
            store = new SqlKeyStore(
                    new SqlFunctions(topic, group, codec.storesResult()), transaction, reporter, routing);
            failsFast = false;
        } else {
            DedupClient client = beans.getBeanProvider(DedupClient.class).getIfAvailable();
            Assert.notNull(client, "set dedup.url to the address of the dedup service");
            failsFast = client.failFast() != client
                    && !beans.getBean(Environment.class).containsProperty("dedup.wait");
            if (verify != null) beans.getBean(TopicSetup.class).requireHoldIfDeclared(topic, name);
            var service = new ServiceKeyStore(
                    client,
                    beans.getBean(TopicSetup.class),
                    topic,
                    group,
                    lease,
                    transaction,
                    reporter,
                    heldKeys,
                    routing);
            store = mode == Idempotent.Mode.CLAIM
                    ? service
                    : new InboxKeyStore(
                            service,
                            transaction,
                            beans.getBean(Inboxes.class).open(transaction.manager()),
                            reporter,
                            beans.getBean(BackgroundCompletions.class));
        }
    }

    /** Whether the starter opens or joins a transaction for the method. A disabled test context may have no database. */
    boolean opensTransaction() {
        return mode != Idempotent.Mode.CLAIM && (enabled || transaction.manager() != null);
    }

    /** Returns null if the method is not annotated. */
    public static Idempotent findAnnotation(Method method, Class<?> type) {
        if (!AnnotationUtils.isCandidateClass(type, Idempotent.class)) return null;
        return AnnotatedElementUtils.findMergedAnnotation(
                AopUtils.getMostSpecificMethod(method, type), Idempotent.class);
    }

    /** Whether the key is recorded in a transaction that {@code REQUIRES_NEW} opens. */
    public boolean joinsNewTransaction() {
        return mode != Idempotent.Mode.CLAIM && transaction.requiresNew();
    }

    public boolean isBatch() {
        return signature.isBatch();
    }

    public String topic() {
        return topic;
    }

    public Idempotent.Mode mode() {
        return mode;
    }

    private static String resolve(ConfigurableListableBeanFactory beans, String attribute, String fallback) {
        String value = beans.resolveEmbeddedValue(attribute);
        if (value == null || value.isBlank()) return fallback;
        Assert.isTrue(!value.contains("${"), () -> "cannot resolve the placeholder in '" + attribute + "'");
        return value;
    }
}
