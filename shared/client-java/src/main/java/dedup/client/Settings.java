package dedup.client;

import java.net.http.HttpClient;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.IntStream;

/** Where a client calls, as whom, how patiently; and which addresses gave no reply of late. Changed only before a client has it. */
final class Settings {
    /** How long an address that gave no reply is asked last. */
    private static final long SHUNNED_NS = 5_000_000_000L;

    final List<String> urls;
    private final AtomicLongArray shunnedAt;
    final Outages outages;
    final LostClaims lostClaims;
    final Backlog backlog;
    final CompletionQueue completions;
    HttpClient http;
    Tokens tokens = Tokens.fixed(null);
    Duration timeout = Duration.ofSeconds(10);
    Duration deadline = Duration.ofSeconds(30);
    /** Whether the program chose the deadline. */
    boolean deadlineSet;
    boolean failsFast;
    boolean storesErrorText;
    Supplier<String> traceparent = () -> null;

    private Settings(List<String> urls, AtomicLongArray shunnedAt, Outages outages, LostClaims lostClaims, Backlog backlog,
            CompletionQueue completions) {
        this.urls = urls;
        this.shunnedAt = shunnedAt;
        this.outages = outages;
        this.lostClaims = lostClaims;
        this.backlog = backlog;
        this.completions = completions;
    }

    static Settings of(List<String> urls) {
        if (urls.isEmpty() || !urls.stream().allMatch(url -> url.matches("https?://.+"))) {
            throw new IllegalArgumentException("pass at least one base URL; each must start with http:// or https://");
        }
        AtomicLongArray shunnedAt = new AtomicLongArray(urls.size());
        IntStream.range(0, urls.size()).forEach(n -> shunnedAt.set(n, System.nanoTime() - SHUNNED_NS));
        List<String> bases = urls.stream().map(url -> url.replaceAll("/+$", "")).toList();
        Settings settings = new Settings(bases, shunnedAt, new Outages(), new LostClaims(), new Backlog(), new CompletionQueue());
        // An upgrade to HTTP/2 would be asked for with each request. And an address where nobody is should not use up the next one's time.
        settings.http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).connectTimeout(Duration.ofSeconds(3)).build();
        return settings;
    }

    Settings with(Consumer<Settings> change) {
        Settings copy = new Settings(urls, shunnedAt, outages, lostClaims, backlog, completions);
        copy.http = http;
        copy.tokens = tokens;
        copy.timeout = timeout;
        copy.deadline = deadline;
        copy.deadlineSet = deadlineSet;
        copy.failsFast = failsFast;
        copy.storesErrorText = storesErrorText;
        copy.traceparent = traceparent;
        change.accept(copy);
        return copy;
    }

    /** The longest that the calling thread may spend on one call. */
    Duration callerDeadline() {
        return failsFast ? TimeLimit.FAIL_FAST : deadline;
    }

    /** Returns the settings for calls that no web request waits for. */
    Settings patient() {
        return with(copy -> copy.failsFast = false);
    }

    /** Addresses as they were given, the own region first; behind them those without a reply of late. */
    List<Integer> order() {
        long now = System.nanoTime();
        return IntStream.range(0, urls.size()).boxed().sorted(Comparator.comparing(n -> now - shunnedAt.get(n) < SHUNNED_NS)).toList();
    }

    void shun(int n) {
        shunnedAt.set(n, System.nanoTime());
    }
}
