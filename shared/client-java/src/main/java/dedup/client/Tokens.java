package dedup.client;

import java.io.IOException;
import java.io.InputStream;
import java.lang.System.Logger.Level;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Caches the bearer token, and reads it again when the service rejects it. No message contains the token. */
final class Tokens {
    private static final Duration FILE_AGE_MAX = Duration.ofSeconds(30);
    private static final int TOKEN_BYTES_MAX = 16 << 10;
    private static final Pattern TOKEN = Pattern.compile("[ -~]{1," + TOKEN_BYTES_MAX + "}");
    private static final System.Logger LOG = System.getLogger("dedup.client");

    private final String description;
    /** Null for a fixed token. */
    private final Callable<String> source;

    private final long ageMaxNs;
    private final ReentrantLock reading = new ReentrantLock();
    private volatile String token;
    private volatile long readAtNs;
    private boolean failing;

    private Tokens(String description, Callable<String> source, long ageMaxNs) {
        this.description = description;
        this.source = source;
        this.ageMaxNs = ageMaxNs;
    }

    /** @param token null to send none */
    static Tokens fixed(String token) {
        Tokens tokens = new Tokens("the token", null, Long.MAX_VALUE);
        tokens.token = token;
        return tokens;
    }

    static Tokens from(Supplier<String> supplier) {
        return new Tokens("the token supplier", supplier::get, Long.MAX_VALUE);
    }

    static Tokens from(Path file) {
        return from(Objects.requireNonNull(file, "file"), FILE_AGE_MAX);
    }

    static Tokens from(Path file, Duration ageMax) {
        return new Tokens("the token file " + file, () -> readFile(file), ageMax.toNanos());
    }

    /** @throws DedupException if no token has ever been read */
    String current() {
        String cached = token;
        boolean usable = source == null || cached != null && System.nanoTime() - readAtNs < ageMaxNs;
        return usable ? cached : replace(cached);
    }

    /** Reads the token again after a 401, and returns whether there is a different one. */
    boolean refresh(String rejected) {
        return source != null && !replace(rejected).equals(rejected);
    }

    private String replace(String outdated) {
        reading.lock();
        try {
            // Threads that were rejected together share one read.
            if (Objects.equals(token, outdated)) read();
            return token;
        } finally {
            reading.unlock();
        }
    }

    private void read() {
        readAtNs = System.nanoTime();
        String value;
        try {
            value = Objects.requireNonNullElse(source.call(), "").strip();
        } catch (Exception error) {
            // The exception's message could quote a secret.
            fail("cannot read " + description + ": " + error.getClass().getName());
            return;
        }
        if (TOKEN.matcher(value).matches()) {
            token = value;
            failing = false;
        } else {
            fail(description + " must provide one line of 1 to " + TOKEN_BYTES_MAX + " ASCII characters");
        }
    }

    private void fail(String detail) {
        if (token == null) {
            throw new DedupException(new Problem("token-unavailable", 0, detail, false, Duration.ZERO, Map.of()));
        }
        if (!failing) LOG.log(Level.WARNING, detail + "; the previous token stays in use");
        failing = true;
    }

    private static String readFile(Path file) throws IOException {
        try (InputStream content = Files.newInputStream(file)) {
            // Leaves room for a line ending, and still shows that a token is too long.
            return new String(content.readNBytes(2 * TOKEN_BYTES_MAX), StandardCharsets.UTF_8);
        }
    }
}
