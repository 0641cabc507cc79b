package xcron.spring;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Marks the method that handles timers scheduled with this handler name. The method runs in a transaction, and may take
 * a {@link xcron.Timer} and the body.
 *
 * <p>Write through {@code JdbcTemplate} or JPA. A connection from {@code dataSource.getConnection()} is outside the
 * transaction, and can wait forever for the handler's own locks.
 */
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
public @interface XcronTimer {
    String value();
}
