package dedup.spring.web;

import static org.assertj.core.api.Assertions.assertThat;

import dedup.spring.DedupAutoConfiguration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.boot.web.servlet.FilterRegistrationBean;

class DedupHttpAutoConfigurationTest {
    private final WebApplicationContextRunner runner = new WebApplicationContextRunner()
            .withConfiguration(AutoConfigurations.of(DedupAutoConfiguration.class, DedupHttpAutoConfiguration.class));
    private final WebApplicationContextRunner withUrl = runner.withPropertyValues("dedup.url=http://127.0.0.1:1");

    @Test
    void theTopicEnablesTheFilter() {
        withUrl.run(context -> assertThat(context).doesNotHaveBean(FilterRegistrationBean.class));
        withUrl.withPropertyValues("dedup.http.topic=t")
                .run(context -> assertThat(context).hasSingleBean(FilterRegistrationBean.class));
    }

    @Test
    void theFilterNeedsAUrl() {
        runner.withPropertyValues("dedup.http.topic=t", "dedup.url=")
                .run(context -> assertThat(context).getFailure().hasMessageContaining("dedup.url"));
    }

    @Test
    void theKeyPropertiesTakeLists() {
        withUrl.withPropertyValues(
                        "dedup.http.topic=t",
                        "dedup.http.key-header[0]=a",
                        "dedup.http.key-header[1]=b",
                        "dedup.http.key-json=/last,first,/id",
                        "dedup.http.key-form=c,d")
                .run(context -> {
                    DedupHttpProperties properties = context.getBean(DedupHttpProperties.class);
                    assertThat(properties.keyHeaders()).containsExactly("a", "b");
                    assertThat(properties.keyPointers()).containsExactly("/last,first", "/id");
                    assertThat(properties.keyFields()).containsExactly("c", "d");
                });
    }

    @ParameterizedTest
    @CsvSource({
        "topic=, dedup.http.topic",
        "paths=orders, dedup.http.paths",
        "caller-header=, dedup.http.caller-header",
        "key-json=id, JSON Pointer",
        "key-header=a:b, header name",
        "key-header=, dedup.http.key-header",
        "key-form=, dedup.http.key-form",
        "release-on=200, dedup.http.release-on",
        "wait=-1s, dedup.http.wait",
        "max-request-size=0, dedup.http.max-request-size",
        "max-response-size=2GB, dedup.http.max-response-size"
    })
    void anInvalidSettingFailsStartup(String settings, String message) {
        withUrl.withPropertyValues("dedup.http.topic=t")
                .withPropertyValues(("dedup.http." + settings.replace(" ", " dedup.http.")).split(" "))
                .run(context -> assertThat(context).getFailure().rootCause().hasMessageContaining(message));
    }
}
