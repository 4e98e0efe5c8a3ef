package dedup.spring.transaction;

import dedup.client.StoredResult;
import dedup.spring.CurrentClaim;
import dedup.spring.verdict.Verdict;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.transaction.UnexpectedRollbackException;

/** Claims and their inbox rows. The transaction always ends before the claims do. */
final class InboxAttempt implements KeyStore.Attempt {
    /** A second round replaces outdated rows. A third is needed only if a row is pruned at that moment. */
    private static final int ROUNDS_MAX = 3;

    private final ClaimAttempt claims;
    private final List<Verdict> verdicts;
    private final KeyTransaction transaction;

    private final Connection connection;
    private final InboxTable table;
    /** The keys to run, by position. */
    private final NavigableMap<Integer, InboxKey> running = new TreeMap<>();
    /** The stable rows of the granted keys, by position. Their completions carry receipts. */
    private final Map<Integer, InboxRow> stableRows = new HashMap<>();
    /** Filled only after a conflict, when the count of an insert does not say which rows are new. */
    private final Set<String> inserted = new HashSet<>();
    /** The rows to confirm once the service has their completions. */
    private final List<InboxTable.RowVersion> unconfirmed = new ArrayList<>();

    InboxAttempt(ClaimAttempt claims, List<Verdict> verdicts, KeyTransaction transaction) throws SQLException {
        this.claims = claims;
        this.verdicts = verdicts;
        this.transaction = transaction;

        connection = transaction.connection();
        table = new InboxTable(connection);
    }

    /** Inserts the rows of these keys. A key that already has one becomes a duplicate, and any other runs. */
    void insertKeys(Map<Integer, InboxKey> keys, ServiceKeyStore service) throws SQLException {
        // Two spellings of one key can both be lost duplicates.
        Set<String> ids = new HashSet<>();
        keys.forEach((position, key) -> {
            if (ids.add(key.row().id())) running.put(position, key);
        });
        Map<String, InboxRow> claimRows = table.readBeforeMethod(claimRowIds(), transaction.isCallers());
        List<InboxRow> pending = missingRows();
        for (int round = 0; !pending.isEmpty(); round++) {
            if (table.insert(pending) == pending.size() && claimRows.isEmpty()) break;
            if (round == ROUNDS_MAX) throw new SQLException("the table neither accepts nor returns a key");
            Map<String, InboxRow> found = new HashMap<>(claimRows);
            found.putAll(table.lock(pending.stream().map(InboxRow::id).toList()));
            resolveConflicts(found, service);
            claimRows = Map.of();
            pending = missingRows();
        }
        running.forEach((position, key) -> {
            verdicts.set(position, Verdict.RUN);
            noteStableRow(position, key, key.row());
        });
    }

    private void noteStableRow(int position, InboxKey key, InboxRow row) {
        if (key.isGranted()) stableRows.put(position, row);
        if (key.needsConfirmation(row)) unconfirmed.add(new InboxTable.RowVersion(row.id(), row.attemptId()));
    }

    List<InboxTable.RowVersion> unconfirmedRows() {
        return unconfirmed;
    }

    /** These rows need no lock, because the stable row makes the workers of all releases since 0.3.0 take turns. */
    private List<String> claimRowIds() {
        return running.values().stream()
                .map(InboxKey::claimRowId)
                .filter(Objects::nonNull)
                .toList();
    }

    private List<InboxRow> missingRows() {
        return running.values().stream()
                .map(InboxKey::row)
                .filter(row -> !inserted.contains(row.id()))
                .toList();
    }

    private void resolveConflicts(Map<String, InboxRow> found, ServiceKeyStore service) throws SQLException {
        Map<Integer, List<InboxRow>> conflicts = new TreeMap<>();
        running.forEach((position, key) -> Stream.of(key.row().id(), key.claimRowId())
                .map(found::get)
                .filter(Objects::nonNull)
                .forEach(row -> {
                    if (row.attemptId() == key.row().attemptId()) inserted.add(row.id());
                    else
                        conflicts
                                .computeIfAbsent(position, _ -> new ArrayList<>())
                                .add(row);
                }));
        Map<String, Optional<Instant>> forgottenAt = service.lastForgotten(conflicts.keySet().stream()
                .map(running::get)
                .filter(InboxKey::isGranted)
                .map(InboxKey::key)
                .toList());
        List<String> obsolete = new ArrayList<>();
        conflicts.forEach((position, rows) -> {
            InboxKey key = running.get(position);
            Optional<InboxRow> proof = rows.stream()
                    .filter(row -> key.isProvenBy(row, forgottenAt.get(key.key())))
                    .findFirst();
            if (proof.isEmpty()) {
                rows.forEach(outdated -> obsolete.add(outdated.id()));
                return;
            }
            running.remove(position);
            verdicts.set(position, InboxLookup.skip(proof.get().result(), verdicts.get(position)));
            if (key.isGranted() && proof.get().isStable()) noteStableRow(position, key, proof.get());
            if (inserted.contains(key.row().id())) obsolete.add(key.row().id());
        });
        table.delete(obsolete);
        obsolete.forEach(inserted::remove);
    }

    /** The key at this position, if this attempt inserted its row through the given connection. */
    Optional<InboxKey> insertedKey(int position, Connection current) {
        return Optional.ofNullable(current == connection ? running.get(position) : null);
    }

    @Override
    public List<Verdict> verdicts() {
        return verdicts;
    }

    @Override
    public List<CurrentClaim> claims() {
        return claims.claimsOf(verdicts);
    }

    /** Also completes the claims of skipped keys, so {@code count} does not apply. */
    @Override
    public void succeed(int count, StoredResult result) {
        try {
            InboxRow identity = finishRows(result);
            // With open-in-view, a commit would save what the caller has changed for a call that is skipped.
            // Joining a caller's transaction commits nothing yet, whereas undoing a row would make MySQL lock its gap.
            if (verdicts.contains(Verdict.RUN) || transaction.isCallers()) transaction.commit();
            else transaction.undo(new IllegalStateException("every key is already applied"));
            stableRows.forEach((position, row) ->
                    claims.addReceipt(position, InboxReceipt.of(identity, row).text()));
        } catch (RuntimeException | Error error) {
            fail(error);
            throw error;
        }
        claims.succeed(
                verdicts.size(),
                verdicts.size() == 1 && verdicts.get(0) instanceof Verdict.Skip skip ? skip.result() : result);
    }

    /**
     * Stores the result, and returns the table's identity. Every transaction reads it, because a routing data source
     * may have chosen any database.
     *
     * <p>The same statement finds out whether the rows still exist. If the method has caught a deadlock, MySQL has begun
     * a new transaction, whose writes a redelivery would repeat. One key stands for all.
     */
    private InboxRow finishRows(StoredResult result) {
        List<InboxRow> own =
                running.values().stream().limit(1).map(InboxKey::row).toList();
        try {
            List<String> ids = own.stream().map(InboxRow::id).toList();
            Map<String, InboxRow> found = table.readWithIdentity(ids, transaction.isCallers());
            // A proxy may have sent a read without a lock to a replica.
            if (containsAll(found, own) || containsAll(table.lock(ids), own)) {
                // Stored any earlier, a large result would come back with that read.
                for (InboxRow row : own) table.storeResult(row, result);
                if (found.containsKey(InboxTable.IDENTITY)) return found.get(InboxTable.IDENTITY);
                table.insertIdentity();
                return table.lock(List.of(InboxTable.IDENTITY)).get(InboxTable.IDENTITY);
            }
        } catch (SQLException error) {
            if (!DatabaseErrors.isTransactionAborted(error)) {
                throw new UncategorizedSQLException("cannot record the key; the writes were rolled back", null, error);
            }
        }
        throw new UnexpectedRollbackException("the method continued after a rollback; let database errors propagate");
    }

    private static boolean containsAll(Map<String, InboxRow> found, List<InboxRow> own) {
        return own.stream()
                .allMatch(row ->
                        found.containsKey(row.id()) && found.get(row.id()).attemptId() == row.attemptId());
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
    public void failBeforeStart(Throwable error) {
        transaction.rollBack(error);
        claims.failBeforeStart(error);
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
