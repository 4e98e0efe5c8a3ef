package dedup.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a listener or bean method once per key. A duplicate call skips the method and gets the stored return value.
 *
 * <pre>{@code
 * @KafkaListener(topics = "orders")
 * @Idempotent(topic = "payments", group = "billing", key = "#order.id")
 * public void charge(Order order) {
 *     gateway.charge(order, CurrentClaim.get().key()); // the provider's idempotency key
 * }
 * }</pre>
 *
 * <p>For payments, use a topic with {@code on-failure=hold}. A failed method then runs again only if it threw
 * {@link dedup.client.NoEffectException}, if {@link #verify} finds that it had no effect, or after an operator has
 * resolved its key. {@link CurrentClaim} gives the method its key, fence and attempt.
 *
 * <p>An application does not start if its set-up would lose or repeat work. The error names the method and the fix.
 *
 * <p>As with {@code @Transactional}, only calls from other beans are intercepted. Attributes that are not expressions
 * accept {@code ${...}} placeholders.
 *
 * <p>Expressions name parameters, which needs the compiler flag {@code -parameters}. Spring Boot's parent POM and
 * Gradle plugin set it. Reactive, {@code @Async} and Kotlin {@code suspend} listeners are refused.
 *
 * <h2>Manual acknowledgment</h2>
 *
 * <p>A {@code @KafkaListener} or {@code @RabbitListener} method may take an {@code Acknowledgment} or a
 * {@code Channel}. Any method may take one from the headers of a {@code Message}. The starter acknowledges duplicates,
 * and treats a nack or reject before the method returns as a failure. It delays an acknowledgment until the method's
 * transaction commits. In a batch, or if the method joined its caller's transaction, it delays the acknowledgment until
 * the call ends.
 *
 * <p>If the transaction rolls back, the starter drops the delayed acknowledgment. On RabbitMQ it sends
 * {@code basicReject} instead, which requeues the message unless {@code default-requeue-rejected} is false. If that
 * settles the whole delivery, the starter logs the exception and does not rethrow it, because an error handler would
 * settle the tag again, and the broker would close the channel.
 *
 * <p>A RabbitMQ container that is registered after startup does not report its tags or its ack mode. Give its listener
 * a {@code Message} parameter. Duplicates stay unacknowledged until the method has acknowledged its first message.
 *
 * <h2>Retry annotations</h2>
 *
 * <p>Each retry must be a new call with its own claim, which uses one of the key's attempts. In claim mode, put Spring
 * Retry's {@code @Retryable} or Resilience4j's {@code @Retry} on the caller, or set {@code @EnableRetry(order = 0)} or
 * {@code resilience4j.retry.retry-aspect-order=0}. Only {@code @Retryable(retryFor = NoEffectException.class)} may run
 * inside the claim. The other modes, and Spring Framework's own {@code @Retryable}, need no setting.
 *
 * <p>The value of a fallback never completes the key. A fallback also gets {@link RetryLaterException}, which means that
 * the method has not run.
 */
@Documented
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
public @interface Idempotent {
    /** The dedup topic, which sets how long keys are kept. It is independent of the broker's topic. */
    String topic();

    /**
     * Names this consumer, such as {@code billing}. Each group processes a key once, so methods that share a topic and
     * a group skip each other's messages.
     *
     * <p>A new group starts without keys, so never rename one.
     */
    String group();

    /**
     * A SpEL expression over the parameters. It must return a string, integer, UUID, enum or UTF-8 bytes.
     *
     * <p>In a composite key such as {@code #a + ':' + #b}, a null part rejects the message, because unrelated messages
     * would otherwise share a key. So does a key whose parts are all a primitive 0, because that is the value of an
     * omitted field.
     */
    String key();

    /**
     * A SpEL expression. A message for which it is false needs no key, and runs the method on every delivery. For
     * example, {@code #order != null} lets tombstones through.
     */
    String condition() default "";

    /**
     * The home region, which is prepended to the key as {@code region:}. Defaults to {@code dedup.region}.
     *
     * <p>If neither is set and the topic has no region, a key without a prefix waits, and the starter logs the fix. A
     * forgotten setting thus dead-letters nothing. Once the method has seen a valid prefix, such a key is rejected.
     */
    String region() default "";

    /**
     * A SpEL expression for the payload. A duplicate with another payload is rejected.
     *
     * <p>The fingerprint is a hash of the value's JSON. After you add a field to its class, the redelivery of an
     * earlier message therefore has another fingerprint, and is rejected.
     */
    String fingerprint() default "";

    /**
     * A SpEL expression for the message's creation time, as an instant, a date or epoch milliseconds. A message older
     * than the topic's window is rejected.
     *
     * <p>Take it from the payload, because a retry topic can give a record a new timestamp.
     */
    String sentAt() default "";

    /**
     * How long a crashed consumer blocks the key, such as {@code 10s}. Defaults to the topic's lease.
     *
     * <p>Transactional mode has no lease.
     */
    String lease() default "";

    /**
     * Names a method that finds out whether the work of a key in doubt happened, so that the key needs no operator. It
     * belongs to the same bean, has the same parameters, and returns a {@link dedup.client.Verified} of this method's
     * result, or of the content of its future.
     *
     * <pre>{@code
     * Verified<Charge> findCharge(Order order) {
     *     return gateway.find(order.id()).map(Verified::happened).orElseGet(Verified::notHappened);
     * }
     * }</pre>
     *
     * <p>After {@code happened}, the call returns that result, and this method does not run. After {@code notHappened},
     * it runs. If the verify method throws or returns null, the key stays in doubt, and is verified again after
     * {@link #verifyAfter}. Meanwhile the call follows {@link #whenBlocked}, so a listener uses no retry.
     *
     * <p>The verify method can read {@link CurrentClaim}. It runs outside the transactions of this method and its caller.
     * If it is public, it can have its own {@code @Transactional}.
     *
     * <p>This needs claim mode without {@link #batch}, and a topic with {@code on-failure=hold}. Another topic fails at
     * startup if {@code dedup.topics} declares it, and otherwise at each call. A listener then keeps its message and logs
     * the fix.
     */
    String verify() default "";

    /**
     * How long after its last attempt or verification a key in doubt is verified, such as {@code 30s}, and at most
     * {@code 24h}. Defaults to 2 minutes, because a request that has timed out may still be on its way.
     */
    String verifyAfter() default "";

    /** Where the key is recorded, which determines whether the effect happens at least once or exactly once. */
    Mode mode() default Mode.CLAIM;

    /**
     * Treats each {@code List} parameter as one element per message. Expressions see a single element under the
     * parameter's name, as in {@code #orders.id}, and the method receives only the new messages.
     *
     * <p>The method must return {@code void}. Up to 1,000 messages share one request. A message that waits delays those
     * behind it.
     *
     * <p>An exception fails every message that the method received, and uses an attempt of each, so limit retries in
     * the container and not with {@code max_attempts}. Throw {@link dedup.client.NoEffectException} only if no message
     * had an effect. On Kafka, {@code BatchListenerFailedException} names the failed message: the earlier ones count as
     * finished, so wait for any parallel work before you throw it, and the later ones count as failed. A
     * {@code NoEffectException} as its cause applies to the named message alone.
     *
     * <p>Kafka's indexes and RabbitMQ's {@code multiple} flag refer to the list that the method received. In
     * transactional and inbox mode, a nack rolls back the whole call, and the starter calls the method again without
     * the nacked messages.
     *
     * <p>A rejected message is dead-lettered alone. It may fail its whole batch if a Kafka container has an error
     * handler other than {@code DefaultErrorHandler}, if neither {@code @KafkaListener} nor {@code @RabbitListener}
     * created the container, or if the producer packed the messages into one RabbitMQ delivery.
     *
     * <p>Annotate a batch listener itself, and not a service that it calls. Only then does the starter know which
     * message was rejected.
     */
    boolean batch() default false;

    /** Whether a call waits or throws while the method cannot start. By default, only a web request throws. */
    WhenBlocked whenBlocked() default WhenBlocked.AUTO;

    /**
     * Whether the return value is stored for duplicates. If false, a duplicate returns null, zero, false or an empty
     * {@code Optional}, in a completed future if the method returns one. It does so even if a value was stored earlier.
     * A listener sends no reply to a duplicate.
     *
     * <p>Strings and byte arrays are stored as they are, and other values as JSON, from which Jackson 2 must restore
     * every field that is not {@code transient}. A type that rules this out fails at startup, such as a JPA entity, an
     * interface without {@code @JsonTypeInfo} or a {@code ResponseEntity}. To replay HTTP responses, use the servlet
     * filter.
     *
     * <p>A duplicate never gets another value than the first call. It gets
     * {@link MessageRejectedException.Reason#RESULT_UNAVAILABLE} if the copy would differ, as for a {@code Long} in a
     * {@code Map<String, Object>}, or if the class has since gained a primitive field or renamed one.
     *
     * <p>A listener that replies, as with {@code @SendTo}, sends the stored reply again for each duplicate, because a
     * crash may have lost the first. If the reply cannot be restored, the duplicate is acknowledged without one, or
     * rejected if the return type is primitive. In Spring Cloud Stream and Spring Integration, a null result ends the
     * flow.
     *
     * <p>A key must not complete while its work is running, so the call waits for a returned {@code CompletableFuture},
     * and for up to 30 seconds for a {@code Thread} or {@code Process}. A lazy return type such as {@code Stream} fails
     * at startup. If a broad type such as {@code Object} hides a lazy value, the call throws and its outcome is
     * unknown. In a transactional method or on a listener's thread, the key completes instead.
     */
    boolean storeResult() default true;

    /**
     * Where the key is recorded.
     *
     * <p>In every mode, every exception rolls back the method's transaction, even a checked one, unless
     * {@code noRollbackFor} names it. In claim mode, the key then fails although the writes commit. In the other modes,
     * both commit, and a redelivery is a duplicate without a stored value. That does not apply to
     * {@link dedup.client.FailedForGoodException} or to batches. After
     * {@code setRollbackOnly()}, the key is not done, but the call returns, so a container acknowledges the message.
     * Throw an exception to get a redelivery.
     */
    enum Mode {
        /**
         * Through the service, after the method and its transaction finish. The effect happens at least once.
         *
         * <p>A rollback of the caller's transaction counts as a failure, even if the method wrote nothing. With
         * {@code @Transactional(propagation = NOT_SUPPORTED)}, the key completes as soon as the method returns.
         * Without {@code @Transactional}, a checked exception rolls back the caller's transaction, and an unchecked one
         * does unless the caller catches it. Let database errors propagate: after a deadlock that your code catches,
         * Spring can report a commit although the writes are lost.
         *
         * <p>If the container uses a Kafka transaction, the key completes after that commits. An exception from an
         * {@code afterCommit} callback leaves the key complete, unless it is a {@link RetryLaterException} or the
         * method's transaction also commits Kafka or JMS messages.
         */
        CLAIM,

        /**
         * In the method's own transaction, which must be on the key's home database. Effects in that database happen
         * exactly once.
         *
         * <p>The starter uses {@code dedup.url} only to create and check topics. The service must still run, because it
         * removes expired keys.
         */
        TRANSACTIONAL,

        /**
         * Through the service, and in the table {@code dedup_inbox} in the method's own transaction, on MySQL or any
         * Postgres. Effects in that database happen exactly once.
         *
         * <p>The starter opens a transaction or joins the caller's, so {@code @Transactional} is needed only to choose
         * the manager or the isolation level. The transaction must be writable, with the propagation {@code REQUIRED}
         * or {@code MANDATORY}. {@code REQUIRES_NEW} is allowed except on a listener or a batch method, and occupies a
         * connection while the call waits. A call after a commit gets a new transaction, and thus a second connection.
         *
         * <p>On a topic that retries, a single key may complete shortly after the call has returned, because its row
         * proves the work.
         *
         * <p>Each try of a retry annotation has its own transaction. A fallback runs outside the transaction, so let it
         * call another annotated method if its work must happen once.
         *
         * <p>Choose the tenant or data source before the call, because the starter inserts the key before the method
         * starts. The startup check and pruning reach only the default database of a routing data source. To have
         * another one pruned, give it its own transaction manager. In an unchecked database, the first message creates
         * the table's identity row, so a nested {@code REQUIRES_NEW} inbox call waits for it until the lock times out.
         */
        INBOX
    }
}
