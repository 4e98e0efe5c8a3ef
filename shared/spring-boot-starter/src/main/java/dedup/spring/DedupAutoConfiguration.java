package dedup.spring;

import dedup.client.DedupClient;
import java.lang.reflect.Method;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.Advisor;
import org.springframework.aop.config.AopConfigUtils;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.StaticMethodMatcherPointcut;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.context.annotation.Role;
import org.springframework.core.Ordered;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;

/** Provides a {@link DedupClient} and intercepts {@link Idempotent} methods. */
@AutoConfiguration
@EnableConfigurationProperties(DedupProperties.class)
@Import(DedupAutoConfiguration.AutoProxyRegistrar.class)
public class DedupAutoConfiguration {
    /** Inside method security, so that stored results need authorization, and outside {@code @Transactional}. */
    static final int ADVISOR_ORDER = Ordered.LOWEST_PRECEDENCE - 100;

    @Bean
    @ConditionalOnMissingBean
    @Conditional(OnUrl.class)
    DedupClient dedupClient(DedupProperties properties) {
        return DedupClient.of(properties.url().toArray(String[]::new))
                .withToken(properties.token())
                .withTimes(properties.timeout(), properties.deadline());
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static IdempotentMethods dedupIdempotentMethods(ConfigurableListableBeanFactory beans) {
        return new IdempotentMethods(beans);
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static Advisor dedupAdvisor(IdempotentMethods methods) {
        StaticMethodMatcherPointcut pointcut = new StaticMethodMatcherPointcut() {
            @Override
            public boolean matches(Method method, Class<?> targetClass) {
                return IdempotentMethods.annotation(method, targetClass) != null;
            }
        };
        DefaultPointcutAdvisor advisor = new DefaultPointcutAdvisor(pointcut, (MethodInterceptor) methods::invoke);
        advisor.setOrder(ADVISOR_ORDER);
        return advisor;
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static RocketMqContainers dedupRocketMqContainers() {
        return new RocketMqContainers();
    }

    @Bean
    Waiter dedupWaiter(DedupProperties properties) {
        return new Waiter(properties.waitTime());
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(KafkaListenerEndpointRegistry.class)
    static class Kafka {
        @Bean
        KafkaContainers dedupKafkaContainers(ObjectProvider<KafkaListenerEndpointRegistry> registries) {
            return new KafkaContainers(registries);
        }
    }

    /** Unlike {@code @ConditionalOnProperty}, this also matches a YAML list. */
    static final class OnUrl implements Condition {
        @Override
        public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
            return Binder.get(context.getEnvironment())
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
