package shop;

import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** The business logic. It knows nothing about duplicates: a repeated event repeats its effect. */
@Service
public class Shop {
    private static final Logger log = LoggerFactory.getLogger(Shop.class);
    private static final int DEPOSIT = 100;
    private static final int PRICE = 30;

    private final JdbcClient jdbc;

    Shop(JdbcClient jdbc) {
        this.jdbc = jdbc;
    }

    /** Applies the event, and adds a ledger row with the money that it moved. */
    @Transactional
    public void apply(ShopEvent event) {
        int amount = 0;
        switch (event.type()) {
            case CREATE -> createOrder(event.order());
            case DEPOSIT -> amount = DEPOSIT;
            case PAY -> amount = closeOrder(event.order(), "paid") ? -PRICE : 0;
            case CANCEL -> closeOrder(event.order(), "cancelled");
        }
        if (amount != 0) {
            addToBalance(event.account(), amount);
        }
        jdbc.sql("INSERT INTO ledger (event_id, account, amount) VALUES (?, ?, ?)")
                .params(event.id(), event.account(), amount)
                .update();
        log.info("Applied {}: {} {}", event.id(), event.type(), amount);
    }

    private void createOrder(String order) {
        jdbc.sql("INSERT INTO orders (id, state) VALUES (?, 'created')")
                .param(order)
                .update();
    }

    /**
     * Moves an order from {@code created} to a final state, and returns false if it already has one. A payment and a
     * cancellation have different keys, so deduplication cannot decide between them. The row lock does.
     */
    private boolean closeOrder(String order, String state) {
        var states = jdbc.sql("SELECT state FROM orders WHERE id = ? FOR UPDATE")
                .param(order)
                .query(String.class)
                .list();
        if (states.isEmpty()) {
            // The event overtook CREATE. The listener container retries it.
            throw new IllegalStateException("Order " + order + " does not exist yet");
        }
        return jdbc.sql("UPDATE orders SET state = ? WHERE id = ? AND state = 'created'")
                        .params(state, order)
                        .update()
                > 0;
    }

    private void addToBalance(String account, int amount) {
        int rows = jdbc.sql("UPDATE accounts SET balance = balance + ? WHERE id = ?")
                .params(amount, account)
                .update();
        if (rows == 0) {
            throw new IllegalArgumentException("Account " + account + " does not exist");
        }
    }
}
