package dedup.spring;

import dedup.client.StoredResult;
import java.security.SecureRandom;
import java.sql.SQLException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.TreeMap;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.transaction.UnexpectedRollbackException;

/** Claims and their inbox rows. The transaction always ends before the claims do. */
final class InboxAttempt implements KeyStore.Attempt {
    private static final SecureRandom RANDOM = new SecureRandom();
    /** A second round replaces outdated rows. A third is needed only if a row is pruned at that moment. */
    private static final int ROUNDS_MAX = 3;

    private final ClaimAttempt claims;
    private final KeyTransaction transaction;
    private final InboxTable table;
    private final List<Verdict> verdicts;
    /** Identifies this attempt's rows, because MySQL's insert cannot return them. */
    private final long attemptId = RANDOM.nextLong() >>> 1;
    /** The keys to run, with their positions. Sorted, so that all transactions lock rows in the same order. */
    private final NavigableMap<InboxKey, Integer> positions = new TreeMap<>(Comparator.comparing(InboxKey::id));

    InboxAttempt(ClaimAttempt claims, KeyTransaction transaction) throws SQLException {
        this.claims = claims;
        this.transaction = transaction;
        table = new InboxTable(transaction.connection());
        verdicts = new ArrayList<>(claims.verdicts());
        claims.grants().forEach((position, grant) -> {
            // A topic in observe mode must skip nothing.
            if (grant.wouldBe().isEmpty()) positions.put(InboxKey.of(grant), position);
        });
    }

    /** Inserts a row for each granted key, and turns the keys that already have one into duplicates. */
    void insertKeys(ServiceKeyStore service, long pruneAtMs) throws SQLException {
        List<InboxKey> pending = List.copyOf(positions.keySet());
        for (int round = 0; !pending.isEmpty(); round++) {
            if (round == ROUNDS_MAX) throw new SQLException("the table neither accepts nor returns a key");
            if (table.insert(pending, attemptId, pruneAtMs) == pending.size()) return;
            pending = resolveConflicts(pending, service);
        }
    }

    /** Returns the keys to insert again. */
    private List<InboxKey> resolveConflicts(List<InboxKey> keys, ServiceKeyStore service) throws SQLException {
        Map<String, InboxRow> rows = table.lock(keys);
        List<InboxKey> taken = keys.stream()
                .filter(key -> rows.containsKey(key.id()) && rows.get(key.id()).attemptId() != attemptId)
                .toList();
        List<Optional<Instant>> forgottenAt =
                service.lastForgotten(taken.stream().map(InboxKey::key).toList());
        List<InboxKey> outdated = new ArrayList<>();
        for (int index = 0; index < taken.size(); index++) {
            InboxKey key = taken.get(index);
            InboxRow row = rows.get(key.id());
            if (row.isOutdatedFor(key, forgottenAt.get(index))) {
                outdated.add(key);
                rows.remove(key.id());
            } else {
                verdicts.set(positions.remove(key), new Verdict.Skip(row.result()));
                claims.noteSkipped();
            }
        }
        table.delete(outdated);
        return keys.stream().filter(key -> !rows.containsKey(key.id())).toList();
    }

    @Override
    public List<Verdict> verdicts() {
        return verdicts;
    }

    /** Also completes the claims of skipped keys, so {@code count} does not apply. */
    @Override
    public void succeed(int count, StoredResult result) {
        try {
            if (!positions.isEmpty()) finishRows(result);
            transaction.commit();
        } catch (RuntimeException | Error error) {
            fail(error);
            throw error;
        }
        claims.succeed(
                verdicts.size(),
                verdicts.size() == 1 && verdicts.get(0) instanceof Verdict.Skip skip ? skip.result() : result);
    }

    /**
     * If the method has caught a database error, the commit can succeed without the rows: Postgres rolls it back
     * silently, and MySQL starts a new transaction after a deadlock. One row stands for all.
     */
    private void finishRows(StoredResult result) {
        try {
            if (table.finish(positions.firstKey(), attemptId, result)) return;
        } catch (SQLException error) {
            if (!DatabaseErrors.isTransactionAborted(error)) {
                throw new UncategorizedSQLException("cannot record the key; the writes were rolled back", null, error);
            }
        }
        throw new UnexpectedRollbackException("the method continued after a rollback; let database errors propagate");
    }

    @Override
    public void failPermanently(StoredResult result) {
        transaction.rollBack(new IllegalStateException("the method failed permanently"));
        claims.failPermanently(result);
    }

    /** Rolls back for checked exceptions too. A commit would make the redelivery a duplicate. */
    @Override
    public void fail(Throwable error) {
        transaction.rollBack(error);
        claims.fail(error);
    }

    @Override
    public void failAt(int finished, int failed, Throwable error) {
        transaction.rollBack(error);
        claims.failAt(0, failed, error);
    }

    @Override
    public boolean isRollbackOnly() {
        return transaction.isRollbackOnly();
    }

    @Override
    public boolean isRecorded() {
        return claims.isRecorded();
    }
}
