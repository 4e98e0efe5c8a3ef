package dedup.spring.transaction;

import dedup.client.StoredResult;
import dedup.spring.verdict.Verdicts;
import java.nio.charset.StandardCharsets;
import java.sql.Array;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Function;
import java.util.stream.Stream;

/** The statements on {@code dedup_inbox}, for one connection. */
final class InboxTable {
    /** This row's {@code attempt_id} is the table's id. It never changes, so every transaction can share its lock. */
    static final String IDENTITY = "0".repeat(32);
    /** No stable row that is kept for longer than this row's {@code granted_at_ms} has been pruned. */
    static final String WATERMARK = "0".repeat(31) + "1";

    private static final String COLUMNS = "key_id, attempt_id, granted_at_ms, expires_at_ms, prune_at_ms";
    private static final UUID PROCESS = UUID.randomUUID();
    private static final int BOUND_ROWS_MAX = 100;
    private static final int RESULT_BYTES_MAX = 1 << 20;
    private static final long PLACEHOLDER_ATTEMPT = -1;
    private static final HexFormat HEX = HexFormat.of();

    /** A row as one attempt has written it. A later attempt may replace it. */
    record RowVersion(String id, long attemptId) {}

    private final Connection connection;
    private final boolean postgres;

    InboxTable(Connection connection) throws SQLException {
        this.connection = connection;
        String product = connection.getMetaData().getDatabaseProductName();
        postgres = product.equals("PostgreSQL");
        if (!postgres && !product.equals("MySQL") && !product.equals("MariaDB")) {
            throw Verdicts.misconfigured(
                    "INBOX mode supports MySQL, MariaDB and Postgres, but the database is " + product
                            + "; in a test, use one of those, or set dedup.enabled=false and remove"
                            + " @AutoConfigureInMemoryDedup and @DedupTest, which override it",
                    null);
        }
    }

    /**
     * Inserts the absent rows and returns their number. It waits for any open transaction that has inserted one, and
     * sorts them so that all transactions lock in the same order.
     */
    int insert(List<InboxRow> unsorted) throws SQLException {
        List<InboxRow> rows = new ArrayList<>(unsorted);
        rows.sort(Comparator.comparing(InboxRow::id));
        String into = "INTO dedup_inbox (" + COLUMNS + ")";
        if (postgres) {
            // With arrays, all batch sizes share one prepared statement.
            return update(
                    "INSERT " + into + " SELECT " + repeat("unnest(?)", 5) + " ON CONFLICT (key_id) DO NOTHING",
                    List.of(
                            connection.createArrayOf(
                                    "bytea",
                                    rows.stream()
                                            .map(row -> HEX.parseHex(row.id()))
                                            .toArray(byte[][]::new)),
                            column(rows, InboxRow::attemptId),
                            column(rows, InboxRow::grantedAtMs),
                            column(rows, InboxRow::expiresAtMs),
                            column(rows, InboxRow::pruneAtMs)));
        }
        // Not ON DUPLICATE KEY UPDATE, whose count includes existing rows with the drivers' default settings.
        String head = "INSERT IGNORE " + into + " VALUES ";
        if (rows.size() > BOUND_ROWS_MAX) return insertLiterals(head, rows);
        List<Object> values = new ArrayList<>();
        for (InboxRow row : rows) {
            Collections.addAll(
                    values,
                    HEX.parseHex(row.id()),
                    row.attemptId(),
                    row.grantedAtMs(),
                    row.expiresAtMs(),
                    row.pruneAtMs());
        }
        return update(head + repeat("(?,?,?,?,?)", rows.size()), values);
    }

    /** Binding thousands of parameters is slow, and these values are only numbers and checked hex digits. */
    private int insertLiterals(String head, List<InboxRow> rows) throws SQLException {
        StringBuilder sql = new StringBuilder(head);
        for (InboxRow row : rows) {
            sql.append("(X'").append(HEX.formatHex(HEX.parseHex(row.id()))).append("',");
            sql.append(row.attemptId()).append(',').append(row.grantedAtMs()).append(',');
            sql.append(row.expiresAtMs()).append(',').append(row.pruneAtMs()).append("),");
        }
        try (Statement statement = connection.createStatement()) {
            statement.setEscapeProcessing(false);
            return statement.executeUpdate(sql.substring(0, sql.length() - 1));
        }
    }

    /**
     * Returns the rows by id. Without a lock, MySQL could read them from an older snapshot. An exclusive one would
     * deadlock with other duplicates, whose inserts have taken shared locks.
     */
    Map<String, InboxRow> lock(List<String> ids) throws SQLException {
        return select(ids, " ORDER BY key_id " + (postgres ? "FOR UPDATE" : "LOCK IN SHARE MODE"));
    }

    /**
     * @param shared whether the caller goes on with this transaction. On MySQL, a read without a lock would fix its
     *     snapshot, and hide from it what commits before it takes its own locks.
     */
    Map<String, InboxRow> read(List<String> ids, boolean shared) throws SQLException {
        if (!shared || postgres || ids.isEmpty()) return select(ids, "");
        // Locking a missing row would lock its whole gap, and block other keys.
        insert(ids.stream()
                .map(id -> new InboxRow(id, PLACEHOLDER_ATTEMPT, 0, 0L, 0, null))
                .toList());
        Map<String, InboxRow> rows = lock(ids);
        List<String> missing = rows.values().stream()
                .filter(row -> row.attemptId() == PLACEHOLDER_ATTEMPT)
                .map(InboxRow::id)
                .toList();
        delete(missing);
        missing.forEach(rows::remove);
        return rows;
    }

    /** Like {@link #read}, but leaves no snapshot for the method. Unless shared, the transaction must be unused. */
    Map<String, InboxRow> readBeforeMethod(List<String> ids, boolean shared) throws SQLException {
        Map<String, InboxRow> rows = read(ids, shared);
        if (!shared && !postgres && !ids.isEmpty()) connection.rollback();
        return rows;
    }

    /** Reads the identity, if there is one, and rows that this transaction has inserted. See {@link #read}. */
    Map<String, InboxRow> readWithIdentity(List<String> ownIds, boolean shared) throws SQLException {
        List<String> ids = Stream.concat(ownIds.stream(), Stream.of(IDENTITY)).toList();
        if (!shared || postgres) return select(ids, "");
        insertIdentity();
        return lock(ids);
    }

    /** If this is rolled back after a receipt has named the table, this process chooses the same id again. */
    void insertIdentity() throws SQLException {
        String table = PROCESS + connection.getMetaData().getURL() + connection.getCatalog() + connection.getSchema();
        long id = UUID.nameUUIDFromBytes(table.getBytes(StandardCharsets.UTF_8)).getMostSignificantBits() >>> 32;
        // Inserting an existing watermark would lock it, and block the pruner.
        if (insert(List.of(new InboxRow(IDENTITY, id, 0, null, Long.MAX_VALUE, null))) == 1) {
            insert(List.of(new InboxRow(WATERMARK, 0, 0, null, Long.MAX_VALUE, null)));
        }
    }

    void delete(List<String> ids) throws SQLException {
        deleteDue(ids, Long.MAX_VALUE);
    }

    /** @param result null to store none */
    void storeResult(InboxRow row, StoredResult result) throws SQLException {
        byte[] json = result == null ? null : result.serialize().getBytes(StandardCharsets.UTF_8);
        if (json == null || json.length > RESULT_BYTES_MAX) return;
        update(
                "UPDATE " + byKey() + " SET result = ? WHERE key_id = ? AND attempt_id = ?",
                List.of(json, HEX.parseHex(row.id()), row.attemptId()));
    }

    /** Lets stable rows expire at their prune time. The service must have their completions. */
    void confirm(List<RowVersion> rows) throws SQLException {
        List<Object> values = new ArrayList<>();
        rows.forEach(row -> Collections.addAll(values, HEX.parseHex(row.id()), row.attemptId()));
        String anyRow = String.join(" OR ", Collections.nCopies(rows.size(), "(key_id = ? AND attempt_id = ?)"));
        update(
                "UPDATE " + byKey() + " SET expires_at_ms = prune_at_ms - " + InboxRow.STABLE_OFFSET + " WHERE "
                        + anyRow,
                values);
    }

    /**
     * Deletes the due rows that have expired, postpones the others, and returns the number of both. It writes by
     * primary key, because a range in MySQL locks gaps and blocks inserts.
     *
     * @param offset that of the stable rows, or zero for the claim rows of earlier releases
     */
    int prune(long offset, long nowMs, long nextDueMs, int limit) throws SQLException {
        String sql = "SELECT key_id, prune_at_ms FROM dedup_inbox WHERE prune_at_ms >= ? AND prune_at_ms < ?"
                + " ORDER BY prune_at_ms LIMIT " + limit;
        List<String> ids = new ArrayList<>();
        long latest = 0;
        try (PreparedStatement statement = connection.prepareStatement(sql);
                ResultSet found =
                        bind(statement, List.of(offset, offset + nowMs)).executeQuery()) {
            while (found.next()) {
                ids.add(HEX.formatHex(found.getBytes(1)));
                latest = found.getLong(2);
            }
        }
        if (latest >= InboxRow.STABLE_OFFSET) {
            update(
                    "UPDATE dedup_inbox SET granted_at_ms = ? WHERE key_id = ? AND granted_at_ms < ?",
                    List.of(latest - offset, HEX.parseHex(WATERMARK), latest - offset));
        }
        postponeUnexpired(ids, latest, offset, nowMs, nextDueMs);
        deleteDue(ids, latest);
        return ids.size();
    }

    private void postponeUnexpired(List<String> ids, long pruneAtMsMax, long offset, long nowMs, long nextDueMs)
            throws SQLException {
        if (ids.isEmpty()) return;
        String nextTime = offset + " + LEAST(COALESCE(expires_at_ms, " + nextDueMs + "), " + nextDueMs + ")";
        update(
                "UPDATE " + byKey() + " SET prune_at_ms = " + nextTime + " WHERE " + anyOf(ids)
                        + " AND prune_at_ms <= ? AND (expires_at_ms IS NULL OR expires_at_ms > ?)",
                parameters(ids, pruneAtMsMax, nowMs));
    }

    private void deleteDue(List<String> ids, long pruneAtMsMax) throws SQLException {
        if (ids.isEmpty()) return;
        update(
                (postgres ? "DELETE FROM " : "DELETE dedup_inbox FROM ") + byKey() + " WHERE " + anyOf(ids)
                        + " AND prune_at_ms <= ?",
                parameters(ids, pruneAtMsMax));
    }

    private Map<String, InboxRow> select(List<String> ids, String suffix) throws SQLException {
        if (ids.isEmpty()) return Map.of();
        String sql = "SELECT " + COLUMNS + ", result FROM " + byKey() + " WHERE " + anyOf(ids) + suffix;
        Map<String, InboxRow> rows = new HashMap<>();
        try (PreparedStatement statement = connection.prepareStatement(sql);
                ResultSet found = bind(statement, parameters(ids)).executeQuery()) {
            while (found.next()) {
                InboxRow row = new InboxRow(
                        HEX.formatHex(found.getBytes(1)),
                        found.getLong(2),
                        found.getLong(3),
                        found.getObject(4, Long.class),
                        found.getLong(5),
                        decode(found.getBytes(6)));
                rows.put(row.id(), row);
            }
        }
        return rows;
    }

    /** On a small table, MySQL would otherwise scan, and wait for the rows of other keys. */
    private String byKey() {
        return postgres ? "dedup_inbox" : "dedup_inbox FORCE INDEX (PRIMARY)";
    }

    private Array column(List<InboxRow> rows, Function<InboxRow, Long> value) throws SQLException {
        return connection.createArrayOf("int8", rows.stream().map(value).toArray(Long[]::new));
    }

    private int update(String sql, List<?> values) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql)) {
            return bind(statement, values).executeUpdate();
        }
    }

    private static PreparedStatement bind(PreparedStatement statement, List<?> values) throws SQLException {
        for (int index = 0; index < values.size(); index++) statement.setObject(index + 1, values.get(index));
        return statement;
    }

    /** A row with an unreadable result still proves that the method ran. */
    private static StoredResult decode(byte[] json) {
        try {
            return json == null ? null : StoredResult.deserialize(new String(json, StandardCharsets.UTF_8));
        } catch (IllegalArgumentException unreadable) {
            return null;
        }
    }

    private static String anyOf(List<String> ids) {
        return "key_id IN (" + repeat("?", ids.size()) + ")";
    }

    private static List<Object> parameters(List<String> ids, Object... more) {
        return Stream.concat(ids.stream().map(HEX::parseHex), Stream.of(more)).toList();
    }

    private static String repeat(String text, int count) {
        return String.join(",", Collections.nCopies(count, text));
    }
}
