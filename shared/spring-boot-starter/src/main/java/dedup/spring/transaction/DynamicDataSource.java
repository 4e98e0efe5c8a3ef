package dedup.spring.transaction;

import java.lang.reflect.Method;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * The transactions of baomidou's {@code @DSTransactional}, which Spring does not see. Inside one, every Spring
 * transaction gets the same connection, and its commit and rollback do nothing.
 */
public final class DynamicDataSource {
    private static final String CONTEXT = "com.baomidou.dynamic.datasource.tx.TransactionContext";
    private static final ClassLoader LOADER = DynamicDataSource.class.getClassLoader();
    /** Null if the application does not have the library. */
    private static final Method CURRENT_ID = ClassUtils.isPresent(CONTEXT, LOADER)
            ? ClassUtils.getStaticMethod(ClassUtils.resolveClassName(CONTEXT, LOADER), "getXID")
            : null;

    private DynamicDataSource() {}

    public static boolean isInTransaction() {
        return CURRENT_ID != null && ReflectionUtils.invokeMethod(CURRENT_ID, null) != null;
    }
}
