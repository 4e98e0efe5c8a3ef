package dedup.relay;

import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.errors.FencedInstanceIdException;
import org.apache.kafka.common.errors.InvalidSessionTimeoutException;
import org.apache.kafka.common.errors.InvalidTopicException;
import org.apache.kafka.common.errors.UnsupportedVersionException;

/** Separates the Kafka errors that need an operator from those that reconnecting fixes. */
final class KafkaErrors {
    private static final int CAUSES_MAX = 10;
    private static final List<Class<?>> MISCONFIGURED = List.of(
            AuthenticationException.class,
            AuthorizationException.class,
            InvalidSessionTimeoutException.class,
            InvalidTopicException.class,
            UnsupportedVersionException.class);

    private KafkaErrors() {}

    /** @param connectedBefore whether the settings have worked, so that an unresolvable host is an outage */
    static void throwIfFatal(KafkaException error, boolean connectedBefore) {
        if (causes(error).anyMatch(FencedInstanceIdException.class::isInstance)) {
            throw new FatalException("Another relay has the same --instance-id. Give each instance its own.");
        }
        boolean rejected =
                causes(error).anyMatch(cause -> MISCONFIGURED.stream().anyMatch(type -> type.isInstance(cause)));
        if (rejected || (!connectedBefore && isInvalidSetting(error))) {
            throw new FatalException(
                    "Cannot use Kafka: %s. Check the options, --kafka-config, --plugin-path and the ACLs.",
                    describe(error));
        }
    }

    static boolean isAuthenticationFailure(KafkaException error) {
        return causes(error).anyMatch(AuthenticationException.class::isInstance);
    }

    /** Recognizes the message of Amazon MSK, which says nothing about the credentials. */
    static boolean isThrottling(KafkaException error) {
        return isAuthenticationFailure(error) && describe(error).contains("Too many connects");
    }

    static String describe(Throwable error) {
        String text = causes(error)
                .map(cause -> Objects.requireNonNullElse(
                        cause.getMessage(), cause.getClass().getSimpleName()))
                .map(message -> message.replaceFirst("\\.$", ""))
                .distinct()
                .collect(Collectors.joining(": "));
        // The JAAS parser quotes its input, which can be part of a password.
        return text.contains("JAAS config") ? "sasl.jaas.config is missing or malformed" : text;
    }

    /** The clients report unreadable key stores and a rejected transaction timeout as plain KafkaExceptions. */
    private static boolean isInvalidSetting(KafkaException error) {
        String message = String.valueOf(error.getMessage());
        return error instanceof ConfigException
                || message.startsWith("Failed to construct")
                || message.startsWith("Failed to create")
                || message.contains("transaction.max.timeout.ms");
    }

    private static Stream<Throwable> causes(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX);
    }
}
