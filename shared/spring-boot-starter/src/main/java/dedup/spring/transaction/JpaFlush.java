package dedup.spring.transaction;

import java.lang.reflect.Method;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.ResourceTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ReflectionUtils;

/**
 * With open-in-view, any commit saves the entities that the caller has changed, even for a call that is skipped. A
 * rollback would detach them, and a read-only transaction may tie the request to a replica. JPA is optional, so this uses
 * reflection.
 */
final class JpaFlush {
    private static final String FLUSH_MODE = "hibernateFlushMode";

    private JpaFlush() {}

    /** Ends a transaction that has written nothing. */
    static void endWithoutFlush(PlatformTransactionManager manager, TransactionStatus status) {
        BeanWrapper entities = status.isNewTransaction() ? entityManager(manager) : null;
        if (entities == null) {
            manager.commit(status);
        } else if (!entities.isWritableProperty(FLUSH_MODE)) {
            manager.rollback(status);
        } else {
            Object mode = entities.getPropertyValue(FLUSH_MODE);
            entities.setPropertyValue(FLUSH_MODE, "MANUAL");
            try {
                manager.commit(status);
            } finally {
                if (Boolean.TRUE.equals(entities.getPropertyValue("open"))) entities.setPropertyValue(FLUSH_MODE, mode);
            }
        }
    }

    private static BeanWrapper entityManager(PlatformTransactionManager manager) {
        Object holder = manager instanceof ResourceTransactionManager resources
                ? TransactionSynchronizationManager.getResource(resources.getResourceFactory())
                : null;
        Method getter = holder == null ? null : ReflectionUtils.findMethod(holder.getClass(), "getEntityManager");
        return getter == null ? null : new BeanWrapperImpl(ReflectionUtils.invokeMethod(getter, holder));
    }
}
