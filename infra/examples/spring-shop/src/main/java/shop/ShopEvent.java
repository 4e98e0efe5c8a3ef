package shop;

/**
 * One message. The producer chooses {@code id} once and keeps it when it resends the event.
 *
 * @param account the account that sent the event
 * @param order the order's id, or null for a deposit
 */
public record ShopEvent(String id, Type type, String account, String order) {
    public enum Type {
        CREATE,
        DEPOSIT,
        PAY,
        CANCEL
    }
}
