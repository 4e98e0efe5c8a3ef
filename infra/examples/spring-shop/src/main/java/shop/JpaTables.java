package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.LockModeType;
import jakarta.persistence.PersistenceContext;
import jakarta.persistence.Table;
import org.springframework.context.annotation.Profile;
import org.springframework.stereotype.Component;

/** Writes with JPA entities. Hibernate sends the updates when the transaction commits. */
@Component
@Profile("jpa")
class JpaTables implements Tables {
    @PersistenceContext
    private EntityManager entities;

    @Override
    public void createOrder(String order) {
        var row = new Order();
        row.id = order;
        row.state = "created";
        entities.persist(row);
    }

    @Override
    public boolean closeOrder(String order, String state) {
        var criteria = entities.getCriteriaBuilder();
        var query = criteria.createQuery(Order.class);
        query.where(criteria.equal(query.from(Order.class).get("id"), order));
        var rows = entities.createQuery(query)
                .setLockMode(LockModeType.PESSIMISTIC_WRITE)
                .getResultList();
        if (rows.isEmpty()) {
            throw new IllegalStateException("Order " + order + " does not exist yet");
        }
        var open = rows.stream().filter(row -> row.state.equals("created")).toList();
        open.forEach(row -> row.state = state);
        return !open.isEmpty();
    }

    @Override
    public void addToBalance(String account, int amount) {
        var row = entities.find(Account.class, account, LockModeType.PESSIMISTIC_WRITE);
        if (row == null) {
            throw new IllegalArgumentException("Account " + account + " does not exist");
        }
        row.balance += amount;
    }

    @Override
    public void addToLedger(ShopEvent event, int amount) {
        var row = new LedgerEntry();
        row.eventId = event.id();
        row.account = event.account();
        row.amount = amount;
        entities.persist(row);
    }

    @Entity
    @Table(name = "orders")
    static class Order {
        @Id
        @GeneratedValue(strategy = GenerationType.IDENTITY)
        Long rowId;

        String id;
        String state;
    }

    @Entity
    @Table(name = "accounts")
    static class Account {
        @Id
        String id;

        long balance;
    }

    @Entity
    @Table(name = "ledger")
    static class LedgerEntry {
        @Id
        @GeneratedValue(strategy = GenerationType.IDENTITY)
        Long rowId;

        String eventId;
        String account;
        int amount;
    }
}
