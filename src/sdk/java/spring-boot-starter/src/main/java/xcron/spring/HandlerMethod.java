package xcron.spring;

import java.lang.annotation.Annotation;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.stream.Stream;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.http.ProblemDetail;
import org.springframework.http.ResponseEntity;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.util.ReflectionUtils;

/**
 * An annotated method, which is called through its bean's proxy. {@code invocable} is the proxy's form of the method,
 * which may be an interface's. {@code transaction} is null if the method declares none.
 */
record HandlerMethod(Object bean, Method method, Method invocable, TransactionAttribute transaction) {
    /** An annotated method of a bean that may not have been created yet. */
    record Declaration<A>(A annotation, String beanName, Class<?> type, Method method) { }

    static <A extends Annotation> void forEach(
            ConfigurableListableBeanFactory beans, Class<A> annotation, BiConsumer<A, HandlerMethod> action) {
        for (Declaration<A> found : find(beans, annotation)) {
            action.accept(found.annotation, of(beans.getBean(found.beanName), found.type, found.method));
        }
    }

    static <A extends Annotation> List<Declaration<A>> find(
            ConfigurableListableBeanFactory beans, Class<A> annotation) {
        List<Declaration<A>> declarations = new ArrayList<>();
        MethodIntrospector.MetadataLookup<A> lookup =
                method -> AnnotatedElementUtils.findMergedAnnotation(method, annotation);
        for (String name : beans.getBeanNamesForType(Object.class)) {
            Class<?> type = AutoProxyUtils.determineTargetClass(beans, name);
            if (type != null && !type.getName().startsWith("org.springframework.")
                    && !ScopedProxyUtils.isScopedTarget(name) && isIntrospectable(type)) {
                MethodIntrospector.selectMethods(type, lookup)
                        .forEach((method, found) -> declarations.add(new Declaration<>(found, name, type, method)));
            }
        }
        return declarations;
    }

    /**
     * Whether reflection can list the type's methods. A library's bean may refer to classes that are not on the
     * classpath.
     */
    private static boolean isIntrospectable(Class<?> type) {
        try {
            return ReflectionUtils.getAllDeclaredMethods(type).length > 0;
        } catch (IllegalStateException e) {
            return false;
        }
    }

    private static HandlerMethod of(Object bean, Class<?> type, Method method) {
        Class<?> result = method.getReturnType();
        if (AnnotatedElementUtils.hasAnnotation(method, Async.class)
                || AnnotatedElementUtils.hasAnnotation(type, Async.class)
                || Future.class.isAssignableFrom(result) || CompletionStage.class.isAssignableFrom(result)
                || ReactiveAdapterRegistry.getSharedInstance().getAdapter(result) != null) {
            throw new IllegalStateException(method + " must not be asynchronous: its return counts as its success. "
                    + "Remove @Async, and return void");
        }
        Method invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
        ReflectionUtils.makeAccessible(invocable);
        var transaction = new AnnotationTransactionAttributeSource(false).getTransactionAttribute(method, type);
        return new HandlerMethod(bean, method, invocable, transaction);
    }

    /** Whether the method's writes would join a transaction that the SDK begins around the call. */
    boolean joinsTransaction() {
        return transaction == null || transaction.getPropagationBehavior() == TransactionDefinition.PROPAGATION_REQUIRED
                && !transaction.isReadOnly() && Objects.toString(transaction.getQualifier(), "").isEmpty();
    }

    /**
     * Builds the method's arguments. A parameter of the context's class (Run or Timer) gets the context, and any other
     * gets the converted body.
     */
    Object[] arguments(Object context, Function<Type, Object> body) {
        return Stream.of(invocable.getGenericParameterTypes())
                .map(type -> type == context.getClass() ? context : body.apply(type)).toArray();
    }

    void call(Object context, Function<Type, Object> body) throws Exception {
        try {
            Object result = invocable.invoke(bean, arguments(context, body));
            if (result instanceof ProblemDetail
                    || result instanceof ResponseEntity<?> response && response.getStatusCode().isError()) {
                throw new IllegalStateException("the handler returned an error response: " + result);
            }
        } catch (InvocationTargetException e) {
            ReflectionUtils.rethrowException(e.getCause());
        }
    }
}
