package dedup.junit.memory;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.parallel.ResourceLock;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.test.context.junit.jupiter.SpringExtension;

/**
 * Connects every {@code DedupClient} bean of a Spring Boot test to an {@link InMemoryDedup}, which the test can inject.
 * In a test slice, it also loads the starter.
 *
 * <p>Each test starts without keys, with the real time, and with the topics that were declared before it. Annotated
 * classes can share a cached context, so they never run in parallel with each other.
 *
 * <p>An unsupported call fails its test, even if a listener makes it or the application catches its exception.
 *
 * <p>In a {@code @Transactional} test, a key stays claimed until the rollback. A repeated method call is skipped, but a
 * repeated MockMvc request gets 409, so leave out {@code @Transactional} to test a replay or a window. With MockMvc,
 * use {@code queryParam}, or {@code param} with a form's content type. Otherwise the parameter is in neither the query
 * nor the body, and a request with another value gets a replay instead of 422.
 */
@Documented
@Inherited
@Target(ElementType.TYPE)
@Retention(RetentionPolicy.RUNTIME)
@ImportAutoConfiguration
@ExtendWith({SpringExtension.class, ResetExtension.class})
@ResourceLock("dedup.junit.memory.InMemoryDedup")
public @interface AutoConfigureInMemoryDedup {}
