package shop;

import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Service;

/** The business logic. It knows nothing about duplicates: a repeated event repeats its effect. */
@Service
public class Shop {
    private static final Logger log = LoggerFactory.getLogger(Shop.class);
    private static final int DEPOSIT = 100;
    private static final int PRICE = 30;

    private final Tables tables;

    Shop(Tables tables) {
        this.tables = tables;
    }

    /** Applies the event in the caller's transaction, and adds a ledger row with the money that it moved. */
    public void apply(ShopEvent event) {
        int amount = 0;
        switch (event.type()) {
            case CREATE -> tables.createOrder(event.order());
            case DEPOSIT -> amount = DEPOSIT;
            case PAY -> amount = tables.closeOrder(event.order(), "paid") ? -PRICE : 0;
            case CANCEL -> tables.closeOrder(event.order(), "cancelled");
        }
        if (amount != 0) {
            tables.addToBalance(event.account(), amount);
        }
        tables.addToLedger(event, amount);
        log.info("Applied {}: {} {}", event.id(), event.type(), amount);
    }
}
