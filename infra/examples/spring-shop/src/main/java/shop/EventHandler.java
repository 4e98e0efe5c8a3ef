package shop;

import dedup.spring.Idempotent;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.context.annotation.Profile;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/**
 * The four ways to handle duplicates, selected by profile. An application that needs only one can put the annotations
 * on its listener method. Another consumer of the same events must use another {@code group}.
 */
public abstract class EventHandler {
    final Shop shop;

    EventHandler(Shop shop) {
        this.shop = shop;
    }

    public abstract void handle(ShopEvent event);

    /** Exactly once: the key commits together with the shop's rows, in dedup's own Postgres database. */
    @Service
    @Profile("transactional")
    static class InTransaction extends EventHandler {
        InTransaction(Shop shop) {
            super(shop);
        }

        @Override
        @Transactional
        @Idempotent(topic = "shop", group = "${dedup.group}", key = "#event.id", mode = Idempotent.Mode.TRANSACTIONAL)
        public void handle(ShopEvent event) {
            shop.apply(event);
        }
    }

    /** At least once, on any database: a crash between the commit and the claim's completion repeats the effect. */
    @Service
    @Profile("claim")
    static class WithClaim extends EventHandler {
        WithClaim(Shop shop) {
            super(shop);
        }

        @Override
        @Transactional
        @Idempotent(topic = "shop", group = "${dedup.group}", key = "#event.id")
        public void handle(ShopEvent event) {
            shop.apply(event);
        }
    }

    /** Exactly once on MySQL: the ledger's unique key rolls back the few repeats that the claim lets through. */
    @Service
    @Profile("mysql")
    static class WithClaimAndUniqueKey extends EventHandler {
        private static final Logger log = LoggerFactory.getLogger(WithClaimAndUniqueKey.class);

        WithClaimAndUniqueKey(Shop shop) {
            super(shop);
        }

        // Not @Transactional: the exception must be caught outside the transaction that it rolls back.
        @Override
        @Idempotent(topic = "shop", group = "${dedup.group}", key = "#event.id")
        public void handle(ShopEvent event) {
            try {
                shop.apply(event);
            } catch (DuplicateKeyException e) {
                log.info("Rolled back {}: it is already in the ledger", event.id());
            }
        }
    }

    /** No protection, for comparison: every resend and redelivery repeats the effect. */
    @Service
    @Profile("none")
    static class Unprotected extends EventHandler {
        Unprotected(Shop shop) {
            super(shop);
        }

        @Override
        public void handle(ShopEvent event) {
            shop.apply(event);
        }
    }
}
