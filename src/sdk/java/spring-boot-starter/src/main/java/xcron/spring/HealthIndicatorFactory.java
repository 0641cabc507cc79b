package xcron.spring;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.Map;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.util.ClassUtils;

/**
 * Creates Actuator's health indicator for xcron. Its status is always UP, because the application keeps taking orders
 * without xcron, and any other status could take all its instances out of service at once.
 *
 * <p>The indicator is a dynamic proxy, because Spring Boot 3 and 4 have the same interface in different packages.
 */
final class HealthIndicatorFactory implements FactoryBean<Object> {
    private static final List<String> INTERFACES = List.of(
            "org.springframework.boot.health.contributor.HealthIndicator",
            "org.springframework.boot.actuate.health.HealthIndicator");

    /** Matches if Actuator is present, and its usual settings leave the indicator enabled. */
    static final class IsEnabled implements Condition {
        @Override
        public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
            Environment settings = context.getEnvironment();
            boolean byDefault = settings.getProperty("management.health.defaults.enabled", Boolean.class, true);
            boolean isEnabled = settings.getProperty("management.health.xcron.enabled", Boolean.class, byDefault);
            return isEnabled && findInterface() != null;
        }
    }

    private final Class<?> type = findInterface();
    private final ConnectionStatus status;

    HealthIndicatorFactory(ConnectionStatus status) {
        this.status = status;
    }

    @Override
    public Class<?> getObjectType() {
        return type;
    }

    @Override
    public Object getObject() {
        return Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, this::invoke);
    }

    private static Class<?> findInterface() {
        for (String name : INTERFACES) {
            if (ClassUtils.isPresent(name, null)) {
                return ClassUtils.resolveClassName(name, null);
            }
        }
        return null;
    }

    private Object invoke(Object proxy, Method method, Object[] arguments) throws Throwable {
        if (method.isDefault()) {
            return InvocationHandler.invokeDefault(proxy, method, arguments);
        }

        return switch (method.getName()) {
            case "health" -> health(method.getReturnType());
            case "equals" -> proxy == arguments[0];
            default -> method.invoke(this, arguments);
        };
    }

    /** Calls {@code Health.up().withDetails(details).build()}. */
    private Object health(Class<?> health) throws ReflectiveOperationException {
        Object builder = health.getMethod("up").invoke(null);
        builder.getClass().getMethod("withDetails", Map.class).invoke(builder, status.details());
        return builder.getClass().getMethod("build").invoke(builder);
    }
}
