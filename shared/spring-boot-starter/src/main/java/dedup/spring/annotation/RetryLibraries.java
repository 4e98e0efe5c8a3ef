package dedup.spring.annotation;

import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Method;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Rejects the retry settings that cannot work on a method whose key commits with its writes. */
final class RetryLibraries {
    private record Library(String annotation, String adviceClass, int orderMax, String setting) {}

    private static final String RESILIENCE4J = "io.github.resilience4j.retry.";

    /** An aspect loses a tie with an advisor. */
    private static final List<Library> LIBRARIES = List.of(
            new Library(
                    "org.springframework.retry.annotation.Retryable",
                    "RetryConfiguration",
                    RetryScope.ATTEMPT_ORDER,
                    "the order of @EnableRetry"),
            new Library(
                    RESILIENCE4J + "annotation.Retry",
                    "RetryAspect",
                    RetryScope.ATTEMPT_ORDER - 1,
                    "resilience4j.retry.retry-aspect-order"));

    private RetryLibraries() {}

    static void validate(Method method, Class<?> type, ConfigurableListableBeanFactory beans) {
        requireOutside(method, type, beans);
        Stream.of(method, type)
                .flatMap(element -> annotations(element).stream(RESILIENCE4J + "annotation.Retry"))
                .findFirst()
                .ifPresent(retry -> Assert.isTrue(
                        !retriesResults(beans.resolveEmbeddedValue(retry.getString("name")), type, beans),
                        "its first result would commit the key, so a result predicate cannot retry it;"
                                + " move @Retry to a bean that the method calls"));
    }

    /** Uses reflection, because Resilience4j is no dependency of the starter. */
    private static boolean retriesResults(String name, Class<?> type, ConfigurableListableBeanFactory beans) {
        Class<?> registryType = ClassUtils.resolveClassName(RESILIENCE4J + "RetryRegistry", type.getClassLoader());
        Object registry = beans.getBeanProvider(registryType).getIfUnique();
        if (registry == null) return false;
        Object config = find(registry, registryType, "find", name)
                .map(retry -> property(retry, "retryConfig"))
                .or(() -> find(registry, registryType, "getConfiguration", name))
                .orElseGet(() -> property(registry, "defaultConfig"));
        return property(config, "resultPredicate") != null;
    }

    private static Optional<?> find(Object registry, Class<?> type, String method, String name) {
        return (Optional<?>)
                ReflectionUtils.invokeMethod(ClassUtils.getMethod(type, method, String.class), registry, name);
    }

    private static Object property(Object bean, String name) {
        return new BeanWrapperImpl(bean).getPropertyValue(name);
    }

    /** Inside the starter's transaction, a retry would repeat its writes. */
    private static void requireOutside(Method method, Class<?> type, ConfigurableListableBeanFactory beans) {
        for (Library library : LIBRARIES) {
            if (!has(method, library) && !has(type, library)) continue;
            for (String name : beans.getBeanNamesForType(Ordered.class, false, false)) {
                Class<?> advice = beans.getType(name, false);
                if (advice == null
                        || !ClassUtils.getUserClass(advice).getSimpleName().equals(library.adviceClass())) continue;
                Assert.isTrue(
                        beans.getBean(name, Ordered.class).getOrder() <= library.orderMax(),
                        "its retries would share one transaction; leave " + library.setting() + " at its default");
            }
        }
    }

    private static boolean has(AnnotatedElement element, Library library) {
        return annotations(element).isPresent(library.annotation());
    }

    private static MergedAnnotations annotations(AnnotatedElement element) {
        return MergedAnnotations.from(element, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY);
    }
}
