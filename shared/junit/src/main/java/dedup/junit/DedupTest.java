package dedup.junit;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.parallel.ResourceLock;

/**
 * Runs a test class against a private {@code dedup start}, and forgets all keys after each test. The executable is
 * {@code DEDUP_BIN}, or else {@code dedup} on the {@code PATH}.
 *
 * <p>Tests can take a {@link DedupServer} parameter. A Spring test context is connected to the service, and the topics
 * that it uses are created. Annotated classes share the service, so they never run in parallel with each other. State
 * machines keep their entities and events, so each test needs its own entity ids.
 *
 * <p>The annotation overrides {@code dedup.enabled}, {@code dedup.url} and the token, so build a {@code DedupClient}
 * bean of your own from {@code dedup.url}. A topic gets its first declared policy, or else a window of 7 days, and a
 * policy that a test changes is restored. Declare the topics of lazy beans, which the starter does not see at startup.
 *
 * <p>For transactional mode, set {@code spring.datasource.url=${dedup.test.jdbc-url}}, and clear your own tables
 * between tests. For inbox mode, provide the database yourself; the inbox table needs no clearing. Define a state
 * machine with {@code server.client().putMachine(name, definition)}.
 */
@Documented
@Inherited
@Target(ElementType.TYPE)
@Retention(RetentionPolicy.RUNTIME)
@ExtendWith(DedupExtension.class)
@ResourceLock("dedup.junit.DedupServer")
public @interface DedupTest {
    /** The name of the service's only region. It matters only if a topic's policy names a region. */
    String region() default "main";
}
