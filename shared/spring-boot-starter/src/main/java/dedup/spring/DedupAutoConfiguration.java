package dedup.spring;

import dedup.client.DedupClient;
import dedup.spring.annotation.IdempotentAdvisor;
import dedup.spring.annotation.Shutdown;
import dedup.spring.kafka.KafkaContainers;
import dedup.spring.rabbit.RabbitContainers;
import dedup.spring.rocketmq.RocketMqContainers;
import dedup.spring.startup.StartupChecks;
import dedup.spring.topic.TopicSetup;
import dedup.spring.transaction.BackgroundCompletions;
import dedup.spring.transaction.Inboxes;
import dedup.spring.transaction.MethodTransaction;
import dedup.spring.web.RequestThreads;
import java.nio.file.Path;
import java.util.List;
import org.springframework.aop.Advisor;
import org.springframework.aop.config.AopConfigUtils;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.DependsOn;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.context.annotation.Role;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.util.Assert;

/** Provides a {@link DedupClient} and intercepts {@link Idempotent} methods. */
@AutoConfiguration
@EnableConfigurationProperties({DedupProperties.class, DedupTokenProperties.class, DedupInboxProperties.class})
@Import({DedupAutoConfiguration.AutoProxyRegistrar.class})
public class DedupAutoConfiguration {
    @Bean
    @ConditionalOnMissingBean
    @Conditional(OnUrlOrDisabled.class)
    DedupClient dedupClient(DedupProperties properties, DedupTokenProperties tokens, Environment environment) {
        if (!isEnabled(environment)) return disabledClient();
        DedupClient client = DedupClient.of(properties.url().toArray(String[]::new));
        // Only a deadline that the application chose keeps web requests from failing fast.
        client = Binder.get(environment).bind("dedup.deadline", String.class).isBound()
                ? client.withTimes(properties.timeout(), properties.deadline())
                : client.withTimeout(properties.timeout());
        if (Binder.get(environment)
                .bind("dedup.store-error-text", Boolean.class)
                .orElse(false)) {
            client = client.storeErrorText();
        }
        if (tokens.tokenFile() == null) return client.withToken(properties.token());
        Assert.isNull(properties.token(), "set either dedup.token or dedup.token-file, not both");
        return client.withTokenFile(Path.of(tokens.tokenFile()));
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static IdempotentMethods dedupIdempotentMethods(ConfigurableListableBeanFactory beans, Environment environment) {
        return new IdempotentMethods(beans, isEnabled(environment));
    }

    @Bean
    TopicSetup dedupTopicSetup(
            ObjectProvider<DedupClient> client,
            IdempotentMethods methods,
            Environment environment,
            DedupProperties properties) {
        return new TopicSetup(
                client.getIfUnique(), methods.isEnabled(), methods::topics, environment, properties.timeout());
    }

    @Bean
    StartupChecks dedupStartupChecks(IdempotentMethods methods, ConfigurableListableBeanFactory beans) {
        return new StartupChecks(methods.isEnabled() ? methods::annotated : List::of, beans);
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static Advisor dedupAdvisor(IdempotentMethods methods) {
        return new IdempotentAdvisor(Idempotent.Mode.CLAIM::equals, MethodTransaction.ADVISOR_ORDER, methods::invoke);
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static InnerAdvisors dedupInnerAdvisors() {
        return new InnerAdvisors();
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static RocketMqContainers dedupRocketMqContainers(ObjectProvider<Shutdown> shutdown) {
        return new RocketMqContainers(
                IdempotentMethods::hasIdempotentMethod,
                () -> shutdown.getObject().drain());
    }

    @Bean
    Inboxes dedupInboxes(DedupInboxProperties properties) {
        return new Inboxes(properties.retention());
    }

    @Bean
    BackgroundCompletions dedupBackgroundCompletions(DedupInboxProperties properties) {
        return new BackgroundCompletions(properties.retention());
    }

    @Bean
    Shutdown dedupShutdown(ApplicationContext context) {
        return new Shutdown(context);
    }

    /** Returns the value of {@code dedup.enabled}. */
    public static boolean isEnabled(Environment environment) {
        return Binder.get(environment).bind("dedup.enabled", Boolean.class).orElse(true);
    }

    /** Lets beans that inject the client start. The client calls this supplier before it sends any request. */
    private static DedupClient disabledClient() {
        return DedupClient.of("http://127.0.0.1:0").withTraceparent(() -> {
            throw new IllegalStateException(
                    "DedupClient cannot be called with dedup.enabled=false; use @AutoConfigureInMemoryDedup or @DedupTest");
        });
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(KafkaListenerEndpointRegistry.class)
    static class Kafka {
        /** The checks must see the containers before they get the starter's error handler. */
        @Bean
        @DependsOn("dedupStartupChecks")
        KafkaContainers dedupKafkaContainers(ApplicationContext context, Shutdown shutdown) {
            return new KafkaContainers(context, shutdown.drain());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = "org.springframework.amqp.rabbit.listener.RabbitListenerEndpointRegistry")
    static class Rabbit {
        @Bean
        RabbitContainers dedupRabbitContainers(ApplicationContext context, Shutdown shutdown) {
            return new RabbitContainers(context, shutdown.drain());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
    @ConditionalOnClass(name = "jakarta.servlet.ServletRequestListener")
    static class Servlet {
        @Bean
        RequestThreads dedupRequestThreads() {
            return new RequestThreads();
        }
    }

    /** Unlike {@code @ConditionalOnProperty}, this also matches a YAML list. */
    static final class OnUrlOrDisabled implements Condition {
        @Override
        public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
            return !isEnabled(context.getEnvironment())
                    || Binder.get(context.getEnvironment())
                                    .bind("dedup.url", String[].class)
                                    .orElse(new String[0])
                                    .length
                            > 0;
        }
    }

    /** Keeps the annotation working with {@code spring.aop.auto=false}. */
    static final class AutoProxyRegistrar implements ImportBeanDefinitionRegistrar {
        @Override
        public void registerBeanDefinitions(AnnotationMetadata metadata, BeanDefinitionRegistry registry) {
            AopConfigUtils.registerAutoProxyCreatorIfNecessary(registry);
        }
    }
}
