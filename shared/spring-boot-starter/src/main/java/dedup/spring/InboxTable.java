package dedup.spring;

import dedup.client.StoredResult;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;

/** The statements on {@code dedup_inbox}, for one connection. */
final class InboxTable {
    private static final String INTO =
            "INTO dedup_inbox (key_id, granted_at_ms, expires_at_ms, attempt_id, prune_at_ms)";
    private static final int RESULT_BYTES_MAX = 1 << 20;
    private static final HexFormat HEX = HexFormat.of();

    private final Connection connection;
    private final boolean postgres;

    InboxTable(Connection connection) throws SQLException {
        this.connection = connection;
        String product = connection.getMetaData().getDatabaseProductName();
        postgres = product.equals("PostgreSQL");
        if (!postgres && !product.equals("MySQL") && !product.equals("MariaDB")) {
            throw Verdicts.misconfigured(
                    "INBOX mode supports MySQL, MariaDB and Postgres, but the database is " + product
                            + "; in tests, set dedup.enabled=false",
                    null);
        }
    }

    /** Inserts the absent keys and returns their number. Waits for any open transaction that has inserted one. */
    int insert(List<InboxKey> keys, long attemptId, long pruneAtMs) throws SQLException {
        if (postgres) {
            // With arrays, all batch sizes share one prepared statement.
            return update(
                    "INSERT " + INTO + " SELECT unnest(?), unnest(?), unnest(?), ?, ? ON CONFLICT (key_id) DO NOTHING",
                    List.of(
                            connection.createArrayOf("bytea", ids(keys).toArray(byte[][]::new)),
                            connection.createArrayOf(
                                    "int8",
                                    keys.stream().map(InboxKey::grantedAtMs).toArray(Long[]::new)),
                            connection.createArrayOf(
                                    "int8",
                                    keys.stream().map(InboxKey::expiresAtMs).toArray(Long[]::new)),
                            attemptId,
                            pruneAtMs));
        }
        List<Object> values = new ArrayList<>();
        for (InboxKey key : keys) {
            Collections.addAll(
                    values, HEX.parseHex(key.id()), key.grantedAtMs(), key.expiresAtMs(), attemptId, pruneAtMs);
        }
        // Not ON DUPLICATE KEY UPDATE, whose count includes existing rows with the drivers' default settings.
        return update("INSERT IGNORE " + INTO + " VALUES " + repeat("(?,?,?,?,?)", keys.size()), values);
    }

    /** Returns the rows by key id. Without the lock, MySQL could read them from an older snapshot. */
    Map<String, InboxRow> lock(List<InboxKey> keys) throws SQLException {
        String sql = "SELECT key_id, attempt_id, granted_at_ms, expires_at_ms, result FROM dedup_inbox"
                // On a small table, MySQL would otherwise scan, and wait for the rows of other keys.
                + (postgres ? "" : " FORCE INDEX (PRIMARY)")
                + " WHERE key_id IN (" + repeat("?", keys.size()) + ") ORDER BY key_id FOR UPDATE";
        Map<String, InboxRow> rows = new HashMap<>();
        try (PreparedStatement statement = connection.prepareStatement(sql);
                ResultSet found = bind(statement, ids(keys)).executeQuery()) {
            while (found.next()) {
                rows.put(
                        HEX.formatHex(found.getBytes(1)),
                        new InboxRow(
                                found.getLong(2),
                                found.getLong(3),
                                found.getObject(4, Long.class),
                                decode(found.getBytes(5))));
            }
        }
        return rows;
    }

    void delete(List<InboxKey> keys) throws SQLException {
        delete(ids(keys), Long.MAX_VALUE);
    }

    /**
     * Stores the result if there is one, and returns whether the attempt's row still exists.
     *
     * @param result null to store none
     */
    boolean finish(InboxKey key, long attemptId, StoredResult result) throws SQLException {
        byte[] id = HEX.parseHex(key.id());
        byte[] json = result == null ? null : result.serialize().getBytes(StandardCharsets.UTF_8);
        if (json != null && json.length <= RESULT_BYTES_MAX) {
            String sql = "UPDATE dedup_inbox SET result = ? WHERE key_id = ? AND attempt_id = ?";
            return update(sql, List.of(json, id, attemptId)) == 1;
        }
        String sql = "SELECT 1 FROM dedup_inbox WHERE key_id = ? AND attempt_id = ?";
        try (PreparedStatement statement = connection.prepareStatement(sql);
                ResultSet found = bind(statement, List.of(id, attemptId)).executeQuery()) {
            return found.next();
        }
    }

    /** Deletes by primary key, because a range delete in MySQL locks gaps and blocks inserts. Returns the count. */
    int prune(long nowMs, int limit) throws SQLException {
        String sql = "SELECT key_id FROM dedup_inbox WHERE prune_at_ms < ? ORDER BY prune_at_ms LIMIT " + limit;
        List<byte[]> ids = new ArrayList<>();
        try (PreparedStatement statement = connection.prepareStatement(sql);
                ResultSet found = bind(statement, List.of(nowMs)).executeQuery()) {
            while (found.next()) ids.add(found.getBytes(1));
        }
        delete(ids, nowMs);
        return ids.size();
    }

    private void delete(List<byte[]> ids, long prunedBeforeMs) throws SQLException {
        if (ids.isEmpty()) return;
        List<Object> values = new ArrayList<>(ids);
        values.add(prunedBeforeMs);
        String head =
                postgres ? "DELETE FROM dedup_inbox" : "DELETE dedup_inbox FROM dedup_inbox FORCE INDEX (PRIMARY)";
        update(head + " WHERE key_id IN (" + repeat("?", ids.size()) + ") AND prune_at_ms < ?", values);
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

    private static List<byte[]> ids(List<InboxKey> keys) {
        return keys.stream().map(key -> HEX.parseHex(key.id())).toList();
    }

    private static String repeat(String text, int count) {
        return String.join(",", Collections.nCopies(count, text));
    }
}
