package dedup.spring.transaction;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Keys at which a batch had to wait or failed. The next attempt checks such a key alone. Otherwise, every retry would claim and
 * release the messages behind it, which can use up their {@code max_attempts}.
 */
public final class HeldKeys {
    private static final int SIZE_MAX = 10_000;

    private final Set<String> keys = ConcurrentHashMap.newKeySet();

    public void add(String key) {
        // Entries are left behind when a message moves to another consumer.
        if (keys.size() >= SIZE_MAX) keys.clear();
        keys.add(key);
    }

    public void remove(String key) {
        keys.remove(key);
    }

    public boolean contains(String key) {
        return keys.contains(key);
    }
}
