package dedup.spring.verdict;

import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.springframework.transaction.TransactionSystemException;

/** Searches an exception and its causes. */
public final class Causes {
    /** Also ends a cyclic chain. */
    private static final int DEPTH_MAX = 32;

    private Causes() {}

    public static Stream<Throwable> of(Throwable error) {
        return chain(error).flatMap(cause -> {
            // When a rollback fails too, Spring throws that error and attaches the method's own exception.
            Throwable original =
                    cause instanceof TransactionSystemException failed ? failed.getApplicationException() : null;
            return Stream.concat(Stream.of(cause), chain(original));
        });
    }

    public static <T> Optional<T> find(Throwable error, Class<T> type) {
        return of(error).filter(type::isInstance).map(type::cast).findFirst();
    }

    private static Stream<Throwable> chain(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(DEPTH_MAX);
    }
}
