package shop;

/** The shop's writes. They run in the caller's transaction. */
interface Tables {
    void createOrder(String order);

    /**
     * Moves an order from {@code created} to a final state, and returns false if it already has one. A payment and a
     * cancellation have different keys, so deduplication cannot decide between them. The row lock does.
     *
     * @throws IllegalStateException if the event overtook the order's creation; the listener container retries it
     */
    boolean closeOrder(String order, String state);

    void addToBalance(String account, int amount);

    void addToLedger(ShopEvent event, int amount);
}
