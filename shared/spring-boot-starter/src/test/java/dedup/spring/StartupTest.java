package dedup.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import dedup.client.DedupClient;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.Advisor;
import org.springframework.aop.ClassFilter;
import org.springframework.aop.Pointcut;
import org.springframework.aop.framework.autoproxy.DefaultAdvisorAutoProxyCreator;
import org.springframework.aop.interceptor.DebugInterceptor;
import org.springframework.aop.support.ComposablePointcut;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

/** Mistakes that would lose or repeat messages must stop the application from starting. No server is contacted. */
class StartupTest {
    private final ApplicationContextRunner withoutUrl =
            new ApplicationContextRunner().withConfiguration(AutoConfigurations.of(DedupAutoConfiguration.class));
    private final ApplicationContextRunner runner = withoutUrl
            .withPropertyValues("dedup.url=http://127.0.0.1:1")
            .withBean(
                    DataSourceTransactionManager.class,
                    () -> new DataSourceTransactionManager(new DriverManagerDataSource()));

    static class Valid {
        @Idempotent(topic = "${shop.topic:payments}", group = "default", key = "#id")
        public void pay(String id) {}
    }

    static class SyntaxError {
        @Idempotent(topic = "t", group = "default", key = "#id +")
        public void pay(String id) {}
    }

    static class UnknownVariable {
        @Idempotent(topic = "t", group = "default", key = "'pay-' + #oder.id")
        public void pay(String order) {}
    }

    record Order(String id) {}

    static class UnknownComponent {
        @Idempotent(topic = "t", group = "default", key = "#orders.id + #orders.idd", batch = true)
        public void pay(List<Order> orders) {}
    }

    static class EmptyGroup {
        @Idempotent(topic = "t", group = "${shop.group:}", key = "#id")
        public void pay(String id) {}
    }

    static class ListAsOneMessage {
        @Idempotent(topic = "t", group = "default", key = "#orders.id")
        public void pay(List<Order> orders) {}
    }

    static class ConstantKey {
        @Idempotent(topic = "t", group = "default", key = "'id'")
        public void pay(String id) {}
    }

    static class PrivateMethod {
        @Idempotent(topic = "t", group = "default", key = "#id")
        private void pay(String id) {}
    }

    static class FinalMethod {
        @Idempotent(topic = "t", group = "default", key = "#id")
        public final void pay(String id) {}
    }

    static class LazyResult {
        @Idempotent(topic = "t", group = "default", key = "#id")
        public Stream<String> pay(String id) {
            return Stream.of(id);
        }
    }

    static class ManualAcknowledgment {
        @Idempotent(topic = "t", group = "default", key = "#id")
        public void pay(String id, Acknowledgment acknowledgment) {}
    }

    static class BatchWithoutList {
        @Idempotent(topic = "t", group = "default", key = "#id", batch = true)
        public void pay(String id) {}
    }

    static class BatchWithResult {
        @Idempotent(topic = "t", group = "default", key = "#ids", batch = true)
        public int pay(List<String> ids) {
            return ids.size();
        }
    }

    static class SeparateTransaction {
        @Idempotent(topic = "t", group = "default", key = "#id", mode = Idempotent.Mode.TRANSACTIONAL)
        @Transactional(propagation = Propagation.NOT_SUPPORTED)
        public void pay(String id) {}
    }

    static class NewTransactionForBatch {
        @Idempotent(topic = "t", group = "default", key = "#ids", batch = true, mode = Idempotent.Mode.TRANSACTIONAL)
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void pay(List<String> ids) {}
    }

    static class NewTransactionForListener {
        @KafkaListener(topics = "t")
        @Idempotent(topic = "t", group = "default", key = "#id", mode = Idempotent.Mode.INBOX)
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void pay(String id) {}
    }

    static class NoRollbackForBatch {
        @Idempotent(topic = "t", group = "default", key = "#ids", batch = true, mode = Idempotent.Mode.TRANSACTIONAL)
        @Transactional(noRollbackFor = IllegalStateException.class)
        public void pay(List<String> ids) {}
    }

    static class FutureInTransaction {
        @Idempotent(topic = "t", group = "default", key = "#id", mode = Idempotent.Mode.TRANSACTIONAL)
        public CompletableFuture<String> pay(String id) {
            return CompletableFuture.completedFuture(id);
        }
    }

    static class UnresolvedTopic {
        @Idempotent(topic = "${shop.topic}", group = "default", key = "#id")
        public void pay(String id) {}
    }

    static class RegionWithColon {
        @Idempotent(topic = "t", group = "default", key = "#id", region = "eu:")
        public void pay(String id) {}
    }

    static class ShortLease {
        @Idempotent(topic = "t", group = "default", key = "#id", lease = "30")
        public void pay(String id) {}
    }

    static class PrimitiveReplyWithoutResult {
        @KafkaListener(topics = "orders")
        @Idempotent(topic = "t", group = "default", key = "#id", storeResult = false)
        public long pay(String id) {
            return 1;
        }
    }

    static Stream<Arguments> mistakes() {
        return Stream.of(
                arguments(SyntaxError.class, "cannot parse the key expression"),
                arguments(UnknownVariable.class, "uses #oder, which is not a parameter"),
                arguments(UnknownComponent.class, "uses 'idd', which Order does not have"),
                arguments(ListAsOneMessage.class, "set batch = true"),
                arguments(ConstantKey.class, "uses no parameter"),
                arguments(PrivateMethod.class, "cannot intercept"),
                arguments(FinalMethod.class, "cannot intercept"),
                arguments(LazyResult.class, "lazy or reactive"),
                arguments(ManualAcknowledgment.class, "only a @KafkaListener or @RabbitListener"),
                arguments(BatchWithoutList.class, "needs a List parameter"),
                arguments(BatchWithResult.class, "needs a void method"),
                arguments(NewTransactionForBatch.class, "cannot have REQUIRES_NEW"),
                arguments(NewTransactionForListener.class, "cannot have REQUIRES_NEW"),
                arguments(NoRollbackForBatch.class, "noRollbackFor would commit"),
                arguments(SeparateTransaction.class, "REQUIRED, REQUIRES_NEW or MANDATORY"),
                arguments(FutureInTransaction.class, "cannot be part of the transaction"),
                arguments(UnresolvedTopic.class, "placeholder"),
                arguments(RegionWithColon.class, "without the colon"),
                arguments(PrimitiveReplyWithoutResult.class, "return void or a wrapper type"),
                arguments(ShortLease.class, "at least 1s"));
    }

    @ParameterizedTest
    @MethodSource("mistakes")
    void namesTheMethodAndTheMistake(Class<?> bean, String message) {
        runner.withBean(bean)
                .run(context -> assertThat(context)
                        .getFailure()
                        .hasMessageContaining(bean.getSimpleName() + ".pay")
                        .hasMessageContaining(message));
    }

    @Test
    void resolvesPlaceholders() {
        runner.withBean(Valid.class)
                .run(context -> assertThat(
                                context.getBean(IdempotentMethods.class).claimTopics())
                        .containsExactly("payments"));
    }

    @Test
    @ExtendWith(OutputCaptureExtension.class)
    void aRefusalIsPrintedAsAFailureReport(CapturedOutput log) {
        SpringApplication application = new SpringApplicationBuilder(DedupAutoConfiguration.class, EmptyGroup.class)
                .web(WebApplicationType.NONE)
                .properties("dedup.url=http://127.0.0.1:1")
                .build();

        assertThatThrownBy(application::run).hasMessageContaining("EmptyGroup.pay");

        assertThat(log)
                .containsSubsequence(
                        "APPLICATION FAILED TO START", "EmptyGroup.pay has an empty group", "Action:", "\"billing\"");
        application.run("--shop.group=billing").close();
    }

    @Test
    void aHoldNeedsItsTopicsWindow() {
        ApplicationContextRunner hold =
                runner.withPropertyValues("dedup.topics.t.on-failure=hold", "dedup.timeout=10ms");

        hold.run(context -> assertThat(context).getFailure().hasMessageContaining("Also set dedup.topics.t.window"));
        hold.withPropertyValues("dedup.topics.t.window=1h")
                .run(context -> assertThat(context).hasNotFailed());
    }

    @Test
    void takesOnlyOneSourceOfTokens() {
        runner.withPropertyValues("dedup.token=s3cret", "dedup.token-file=token")
                .run(context -> assertThat(context).getFailure().hasMessageContaining("not both"));
    }

    @Test
    void claimModeNeedsTheUrl() {
        withoutUrl.run(context -> assertThat(context).hasNotFailed().doesNotHaveBean(DedupClient.class));
        withoutUrl
                .withBean(Valid.class)
                .run(context -> assertThat(context).getFailure().hasMessageContaining("set dedup.url"));
    }

    static class InboxWithoutDatabase {
        @Idempotent(topic = "t", group = "default", key = "#id", mode = Idempotent.Mode.INBOX)
        public Object pay(String id) {
            return new Object();
        }
    }

    @Test
    @ExtendWith(OutputCaptureExtension.class)
    void needsNoServiceOrDatabaseWhenDisabledButStillValidates(CapturedOutput log) {
        ApplicationContextRunner disabled = withoutUrl.withPropertyValues("dedup.enabled=false");
        disabled.withBean(Valid.class).withBean(InboxWithoutDatabase.class).run(context -> {
            InboxWithoutDatabase bean = context.getBean(InboxWithoutDatabase.class);
            assertThat(bean.pay("a")).isNotSameAs(bean.pay("a"));
            assertThat(log).contains("dedup.enabled=false");
            DedupClient client = context.getBean(DedupClient.class);
            assertThatThrownBy(() -> client.processOnce("t", "g", "a", grant -> null))
                    .hasMessageContaining("dedup.enabled=false");
        });
        disabled.withBean(SyntaxError.class).run(context -> assertThat(context).hasFailed());
    }

    @ParameterizedTest
    @CsvSource({"t.lease=soon, not a valid duration", "t.leese=1s, unknown setting", "t.lease=1s, dedup.url is not"})
    void rejectsUnusableTopicDeclarations(String property, String message) {
        withoutUrl
                .withPropertyValues("dedup.topics.t.window=1h", "dedup.topics." + property)
                .run(context -> assertThat(context).getFailure().hasMessageContaining(message));
    }

    @ParameterizedTest
    @ValueSource(strings = {"dedup.topics=a,b", "dedup.topics[0]=a", "dedup.topics.pay=a", "dedup.topics.pay.name=a"})
    void toleratesAnApplicationsOwnPropertiesUnderThePrefix(String property) {
        withoutUrl
                .withPropertyValues(property)
                .run(context -> assertThat(context).hasNotFailed());
    }

    @Test
    void anApplicationsPointcutMayMatchTheInternalPackages() {
        Pointcut pointcut = new ComposablePointcut(
                (ClassFilter) type -> type.getPackageName().startsWith("dedup.spring."));
        DefaultAdvisorAutoProxyCreator proxies = new DefaultAdvisorAutoProxyCreator();
        proxies.setProxyTargetClass(true);
        runner.withBean(DefaultAdvisorAutoProxyCreator.class, () -> proxies)
                .withBean(Advisor.class, () -> new DefaultPointcutAdvisor(pointcut, new DebugInterceptor()))
                .run(context -> assertThat(context).hasNotFailed());
    }

    @Test
    void bindsAListOfUrlsAndTheWait() {
        withoutUrl
                .withPropertyValues("dedup.url[0]=http://127.0.0.1:1", "dedup.wait=2s", "dedup.token=s3cret")
                .run(context -> {
                    assertThat(context).hasSingleBean(DedupClient.class);
                    DedupProperties properties = context.getBean(DedupProperties.class);
                    assertThat(properties.waitTime()).hasSeconds(2);
                    assertThat(properties.toString()).doesNotContain("s3cret");
                });
    }
}
